"""`python -m actonce.cli.dev.replica FD ENV_FILE`: one replica of `actonce dev`, which commands it through a socket.

The system closes the other end however `actonce dev` ends, even by SIGKILL, so its replicas never outlive it for longer
than they need to drain.
"""

from __future__ import annotations

import importlib
import os
import queue
import signal
import sys
import threading  # noqa: TID251 - reads the supervisor's commands in a thread
from contextlib import suppress
from multiprocessing.connection import Connection
from typing import Any

import click

from actonce.cli.dev.imports import ImportWatch, installed_modules
from actonce.cli.dev.messages import Failed, Load, Loaded, Prepare, Retire, Serve
from actonce.cli.env_file import hide_values
from actonce.cli.environment import tidy_environment
from actonce.cli.run import Supervised, run
from actonce.cli.terminal import guard_output
from actonce.cli.tls_options import given_tls
from actonce.core.errors import ActonceError
from actonce.features.detector.attempt import watch_handlers
from actonce.model.agent import Agent
from actonce.model.loading import load_agent
from actonce.server.cells import CellSetup

DEFAULTS = {"slots": "auto", "record_inputs": True}
"""For options of `run` that neither the command line nor the env file sets."""


class Supervisor:
    """The connection to `actonce dev`."""

    def __init__(self, descriptor: int) -> None:
        os.set_inheritable(descriptor, False)
        self._connection = Connection(descriptor)
        self._sending = threading.RLock()
        self.commands = queue.SimpleQueue[Any]()
        self.retired = threading.Event()
        threading.Thread(name="actonce-lifeline", target=self._listen, daemon=True).start()

    def report(self, message: object) -> None:
        """Send a message, from any thread."""
        with self._sending, suppress(OSError):
            self._connection.send(message)

    def _listen(self) -> None:
        with suppress(EOFError, OSError):
            while not isinstance(command := self._connection.recv(), Retire):
                self.commands.put(command)
            self.retired.set()
        os.kill(os.getpid(), signal.SIGTERM)


def main(supervisor: Supervisor, env_file: str) -> None:
    """Obey the commands of `messages.py`, in their order."""
    guard_output()
    own_modules = set(sys.modules)
    watch = ImportWatch(supervisor.report, env_file)
    sys.addaudithook(watch)

    prepare: Prepare = supervisor.commands.get()
    os.environ.update(prepare.variables)
    tidy_environment(run)
    for library in prepare.libraries:
        with suppress(Exception):  # if the agent still needs it, its own import reports the error
            importlib.import_module(library)

    load: Load = supervisor.commands.get()
    importlib.invalidate_caches()
    environment = dict(os.environ)
    try:
        context = run.make_context("run", load.arguments, default_map=DEFAULTS)
        agent = load_agent(context.params["target"])
        agent.check()
        watch_handlers(agent)
        _check_cell(agent, **context.params)
        with context.scope(cleanup=False):
            tls = given_tls()
    except click.ClickException as error:
        supervisor.report(Failed(hide_values(error.format_message(), prepare.variables), has_files=bool(env_file)))
        return
    except ActonceError as error:
        if isinstance(error.__cause__, ModuleNotFoundError) and error.__cause__.name:
            watch.expect(error.__cause__.name)
        message = hide_values(str(error), prepare.variables)
        supervisor.report(Failed(message, watch.has_imported, changes_environment=dict(os.environ) != environment))
        return
    libraries = [name for name in installed_modules() if name not in own_modules]
    changes_environment = dict(os.environ) != environment
    supervisor.report(Loaded(agent.name, libraries, changes_environment, context.params["secret_file"], tls))

    serve: Serve = supervisor.commands.get()
    context.params["data"] = serve.data
    context.obj = Supervised(agent, is_replaced=supervisor.retired.is_set)
    try:
        with context:
            run.invoke(context)
    except (ActonceError, click.ClickException) as error:
        sys.exit(f"actonce: {hide_values(str(error), prepare.variables)}")


def _check_cell(agent: Agent, *, cell: str, directory: str, per_cell_limits: bool, listen: str, **_: object) -> None:
    """Before the old code leaves."""
    if cell:
        CellSetup(name=cell, directory=directory, tls=None, per_cell_limits=per_cell_limits).check(agent, listen)


if __name__ == "__main__":
    main(Supervisor(int(sys.argv.pop(1))), sys.argv.pop(1))
