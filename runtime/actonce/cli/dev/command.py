"""`actonce dev`: three local replicas in one terminal."""

from __future__ import annotations

import errno
import os
import socket
from collections.abc import Callable, Mapping
from contextlib import closing
from functools import cache
from pathlib import Path

import click

from actonce.cli.dev.addresses import CELLS, DEFAULT_PORT, HOST, NAMES, published
from actonce.cli.dev.cells import LocalCells
from actonce.cli.dev.mesh import LocalMesh, Plan
from actonce.cli.dev.processes import OWN_PREFIX, say
from actonce.cli.env_file import HELP, read_env_file
from actonce.cli.environment import IGNORE, SHARED, variables_of
from actonce.cli.options import read_secret, secret_option
from actonce.cli.run import DATA_PARENT, run
from actonce.core.errors import ConfigError
from actonce.core.files import require_posix

PORT_MAX = 65535
FIXED_OPTIONS = (
    "name",
    "data",
    "listen",
    "join",
    "advertise",
    "new",
    "bootstrap_expect",
    "follow",
    "cell",
    "directory",
    "as_json",
    "log_format",
    "env_file",
)
"""The options of `run` that make the three replicas one local mesh, or that its output depends on."""


@click.command(
    epilog="""Examples:

    \b
    actonce dev bot.py:agent --env-file .env
    actonce dev bot.py:agent --port 7500 -- --slots 4"""
)
@click.argument("target", metavar="MODULE:AGENT|FILE.py:AGENT")
@click.argument("run_options", nargs=-1, metavar="[-- OPTIONS OF RUN]")
@click.option(
    "--port",
    type=click.IntRange(1, PORT_MAX - len(NAMES) + 1),
    default=DEFAULT_PORT,
    show_default=True,
    metavar="PORT",
    help="Port of the first replica on 127.0.0.1. The others take the next ones.",
)
@click.option(
    "--cells",
    type=click.IntRange(1, len(CELLS)),
    default=1,
    metavar="N",
    help="Run N cells of three replicas each, and nats-server as their directory.",
)
@click.option(
    "--data",
    type=click.Path(path_type=Path, file_okay=False),
    metavar="DIR",
    help="Folder of the journals. Delete it to begin anew.  [default: actonce-data/dev-AGENT]",
)
@click.option("--env-file", type=click.Path(path_type=Path, exists=True, dir_okay=False), metavar="FILE", help=HELP)
@click.option("--no-reload", is_flag=True, help="Do not watch files, and exit if the agent cannot be imported.")
@secret_option
def dev(
    target: str,
    run_options: tuple[str, ...],
    port: int,
    cells: int,
    data: Path | None,
    env_file: Path | None,
    no_reload: bool,
    secret_file: Path | None,
) -> None:
    """Run three local replicas that reload on save.

    The replicas a, b and c are separate processes, and each line of output starts with a name. Kill one to watch the
    others take over. Ctrl-C drains all of them, and a second Ctrl-C kills them. The next start resumes their work.

    When you save the agent, a module that it imports or the env file, open tasks continue under the new code. If that
    cannot be imported, the error is shown and the old code keeps serving. A reload waits up to 30 s for side effects
    that are under way, and starts a killed replica again. All ports close for a moment: `actonce chat` and `Client`
    wait, but you may have to repeat other commands. An agent with a new name gets a new data folder, unless you gave
    --data.

    Options after `--` go to `actonce run`, with `--slots auto` and `--record-inputs` as defaults. The environment
    variables of `run` count only in the env file, apart from the secret's. Those that would change the local mesh, such
    as ACTONCE_JOIN, are ignored.

    Modules in site-packages, text files and files that the agent writes are not watched. So save the agent to make it
    read a prompt again, and restart this command after you upgrade a package.

    The env file of `dev` and `run` has the form below. A flag takes precedence over a variable of the environment, and
    that over the file. A malformed line is an error, and so is a `${NAME}` that is not set. In double quotes, a
    backslash before n, r or t is an escape, except in a Windows path. Relative paths count from the current folder. An
    error at the start shows `$NAME` in place of a value from the file, but what your handlers print or raise is not
    hidden.

    \b
    API_KEY=sk-example  # a comment
    export MODEL_URL="http://${MODEL_HOST:-localhost}:8000/v1"
    PASSWORD='taken${literally}'
    """
    require_posix("a replica")
    _check_run_options(run_options)
    read_secret(secret_file)
    if cells > 1 and port + cells * len(NAMES) > PORT_MAX:
        raise click.UsageError(f"--port {port} leaves too few ports for {cells} cells")
    local = LocalCells(cells, port)
    addresses = {name: at for members in local.addresses.values() for name, at in members.items()}
    for one in local.ports:
        _check_port(one, needed=len(local.ports))
    shared = list(run_options)
    if secret_file is not None:
        shared.append(f"--secret-file={secret_file}")
    ignored = {IGNORE, *(name for option in run.params for name in variables_of(option))} - {SHARED}
    environment = {name: value for name, value in os.environ.items() if name not in ignored}

    def folder(agent: str) -> Path:
        return data if data is not None else DATA_PARENT / f"dev-{agent}"

    def ready_lines(agent: str) -> list[str]:
        first = addresses[NAMES[0]]
        return [
            f"ready: agent {agent} runs at {', '.join(addresses.values())}, with its data in {folder(agent)}",
            f"dashboard: http://{first}/ui",
            f"try `actonce chat` or `actonce status --at {first}`; Ctrl-C stops all replicas",
        ]

    plan = Plan(
        arguments={
            name: [target, f"--name={name}", f"--listen={at}", *local.options(cell), *shared]
            for cell, members in local.addresses.items()
            for name, at in members.items()
        },
        environment=environment,
        env_file=env_file,
        read_variables=_variables_reader(env_file, environment),
        folder=folder,
        ready_lines=ready_lines,
        reloads=not no_reload,
        cells=local,
    )
    with published(port), closing(local):
        LocalMesh(plan).run()


def _variables_reader(file: Path | None, environment: Mapping[str, str]) -> Callable[[], dict[str, str]]:
    """A file that was written for a deployment must not make these replicas join it."""
    fixed = {name for option in run.params if option.name in FIXED_OPTIONS for name in variables_of(option)}

    def read() -> dict[str, str]:
        variables = read_env_file(file, environment) if file is not None else {}
        if unused := sorted(fixed & variables.keys()):
            say(OWN_PREFIX, f"ignored in {file}, as only `actonce run` takes them: {', '.join(unused)}")
        return {name: value for name, value in variables.items() if name not in fixed}

    return cache(read) if file is not None and file.is_fifo() else read


def _check_run_options(options: tuple[str, ...]) -> None:
    """Report a mistake once, in place of three times."""
    context = click.Context(run, info_name="run")
    given, rest, _ = run.make_parser(context).parse_args(["TARGET", *options])
    if rest:
        raise click.UsageError(f"{rest[0]!r} is not an option of `actonce run`")
    if "env_file" in given:
        raise click.UsageError("put --env-file before `--`")
    for option in run.params:
        if option.name in FIXED_OPTIONS and option.name in given:
            raise click.UsageError(f"`actonce dev` cannot pass {option.opts[0]} on: use `actonce run` for that")


def _check_port(port: int, *, needed: int) -> None:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # as the replica, to ignore closed connections
        try:
            probe.bind((HOST, port))
        except OSError as error:
            number = error.errno or errno.EINVAL
            reason = "another process listens there" if number == errno.EADDRINUSE else os.strerror(number)
            raise ConfigError(
                f"{HOST}:{port} cannot be used ({reason}): `actonce dev` needs {needed} ports in a row, so free this "
                "one or choose the first with --port"
            ) from None
