"""The supervisor of `actonce dev`: runs three replicas, and replaces them when a file is saved.

Three spare processes wait with Actonce and the agent's libraries imported, which is most of a start. After a save they
import the agent. Only if all succeed do the old replicas leave, and the spares open their journals and ports. So a
broken save changes nothing, and old and new code never share a mesh.
"""

from __future__ import annotations

import math
import os
import signal
import time  # noqa: TID251 - gives real processes their time limits
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from multiprocessing.connection import wait
from pathlib import Path
from types import FrameType

from actonce.cli.dev.cells import LocalCells
from actonce.cli.dev.files import WatchedFiles, stamp_of
from actonce.cli.dev.messages import Failed, Load, Loaded, Prepare, Retire, Serve
from actonce.cli.dev.processes import OWN_PREFIX, ReplicaProcess, say
from actonce.cli.stopping import INTERRUPTED
from actonce.core.errors import ConfigError, ReplicaFailed
from actonce.core.settings import LAN

POLL_S = 0.05
START_S = 15.0
"""Warnings are held back for at most this long after a start, because replicas warn until they have met."""
AFTER_READY_S = 2.0
SPARES_AFTER_S = 0.3
"""The first answers of new code need not compete with the start of the next spares."""
SLOW_RETIRE_S = 3.0
RETIRE_S_MAX = LAN.drain_s + 5
"""Then an old replica is killed: a handler in an endless loop must not keep its own fix out."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """What to run."""

    arguments: Mapping[str, list[str]]
    """Those of `actonce run`, for each replica's name."""
    environment: Mapping[str, str]
    env_file: Path | None
    read_variables: Callable[[], dict[str, str]]
    """Raises `ConfigError`."""
    folder: Callable[[str], Path]
    """The data folder for an agent's name."""
    ready_lines: Callable[[str], Sequence[str]]
    """What to print when the agent of this name first runs."""
    reloads: bool
    cells: LocalCells


class LocalMesh:
    """Runs replicas until a signal arrives."""

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._files = WatchedFiles()
        self._processes: list[ReplicaProcess] = []
        self._serving: list[ReplicaProcess] = []
        self._spares: list[ReplicaProcess] = []
        self._prepare = Prepare({}, [])
        """For the spares. Without libraries it is sent only when they load, so a new env file does not waste them."""
        self._saved: list[str] = []
        self._announced_agent = ""
        self._signals = 0
        self._start_ends_at = math.inf

    def run(self) -> None:
        """Return when a signal has arrived and all replicas have ended.

        Raises:
            ConfigError: the agent cannot be loaded, and no save could change that.
            ReplicaFailed: a replica ended during the first start or failed to stop, or none is left.
        """
        handlers = {number: signal.signal(number, self._caught) for number in (signal.SIGINT, signal.SIGTERM)}
        try:
            try:
                self._supervise()
            finally:
                failure = self._stop()
            if failure:
                raise ReplicaFailed(failure)
        finally:
            self._discard(self._processes)
            for number, handler in handlers.items():
                signal.signal(number, handler)

    def _caught(self, number: int, frame: FrameType | None) -> None:
        self._signals += 1

    def _supervise(self) -> None:
        if self._plan.env_file is not None:
            file = str(self._plan.env_file.absolute())
            self._files.add(file, stamp_of(file))
        while not self._signals:
            match self._load():
                case Loaded() as loaded:
                    self._replace(loaded)
                case Failed() as failed:
                    self._show_failure(failed)
            self._await_save()

    def _load(self) -> Loaded | Failed | None:
        """Have the spares import the agent. None if a signal or another save came first."""
        saved = self._saved
        self._saved = []
        try:
            _check_syntax(saved)
            variables = self._plan.read_variables()
        except ConfigError as error:
            return Failed(str(error))
        is_outdated = self._prepare.libraries and variables != self._prepare.variables
        if is_outdated or any(spare.has_ended for spare in self._spares):
            self._discard(self._spares)
        self._prepare = Prepare(variables, self._prepare.libraries)
        self._start_spares()
        for spare in self._spares:
            if not self._prepare.libraries:
                spare.send(self._prepare)
            spare.send(Load(self._plan.arguments[spare.name]))
        self._wait(lambda: bool(self._saved) or all(spare.outcome for spare in self._spares))
        outcomes = [spare.outcome for spare in self._spares]
        outcome = next((one for one in outcomes if not isinstance(one, Loaded)), outcomes[0])
        if outcome is not None and outcome.changes_environment and self._prepare.libraries:
            self._discard(self._spares)
            self._prepare = Prepare(variables, [])
            return self._load()
        if not isinstance(outcome, Loaded):
            self._discard(self._spares)
        return outcome

    def _show_failure(self, failed: Failed) -> None:
        if not self._plan.reloads or not (failed.has_files or self._announced_agent):
            raise ConfigError(failed.error)
        say(OWN_PREFIX, f"error: {failed.error}")
        say(OWN_PREFIX, f"{'the old code keeps serving' if self._serving else 'nothing runs'} until you save a fix")

    def _replace(self, loaded: Loaded) -> None:
        self._prepare = Prepare(self._prepare.variables, [] if loaded.changes_environment else loaded.libraries)
        self._retire()
        self._plan.cells.prepare(self._plan.folder(loaded.agent), self._wait)
        if self._signals:
            return
        is_reload = loaded.agent == self._announced_agent
        self._serving = self._spares
        self._spares = []
        self._start_ends_at = time.monotonic() + START_S
        for replica in self._serving:
            replica.is_quiet = is_reload
            replica.send(Serve(self._plan.folder(loaded.agent) / replica.name))
            if not is_reload:
                say(OWN_PREFIX, f"started {replica.name} as process {replica.process.pid}")
        self._wait(lambda: bool(self._ended()) or all(replica.has_settled for replica in self._serving))
        if not (self._ended() or self._signals):
            self._start_ends_at = math.inf
            self._plan.cells.split(loaded, lambda is_over: self._wait(lambda: is_over() or bool(self._ended())))
        if ended := self._ended():
            failure = f"replica {ended[0].name} {ended[0].ending} during the start: see its last lines above"
            if not self._announced_agent:
                raise ReplicaFailed(failure)
            self._retire()
            self._show_failure(Failed(failure))
        elif not self._signals:
            self._start_ends_at = time.monotonic() + AFTER_READY_S
            self._announced_agent = loaded.agent
            processes = ", ".join(f"{replica.name} is process {replica.process.pid}" for replica in self._serving)
            for line in [f"reloaded: {processes}"] if is_reload else self._plan.ready_lines(loaded.agent):
                say(OWN_PREFIX, line)

    def _retire(self) -> None:
        """Wait until the serving replicas have closed their ports and journals. Their processes may end later."""

        def staying() -> list[ReplicaProcess]:
            return [replica for replica in self._serving if not (replica.has_left or replica.has_ended)]

        self._start_ends_at = math.inf
        for replica in self._serving:
            replica.is_quiet = replica.is_retired = True
            replica.send(Retire())
        self._wait(lambda: not staying(), SLOW_RETIRE_S)
        if staying() and not self._signals:
            names = ", ".join(replica.name for replica in staying())
            say(
                OWN_PREFIX, f"waiting up to {RETIRE_S_MAX:g} s for {names}: an effect is under way, or a handler blocks"
            )
            self._wait(lambda: not staying(), RETIRE_S_MAX - SLOW_RETIRE_S)
        if not self._signals:
            self._discard(staying())
            self._serving = []

    def _await_save(self) -> None:
        self._wait(lambda: bool(self._saved), SPARES_AFTER_S)
        while not (self._saved or self._signals):
            if self._plan.reloads:
                self._start_spares()
            for replica in self._ended():
                self._serving.remove(replica)
                occasion = "save" if self._plan.reloads else "start of `actonce dev`"
                say(OWN_PREFIX, f"{replica.name} {replica.ending}; it returns with the next {occasion}")
                if not self._serving:
                    raise ReplicaFailed("all replicas have ended")
            self._poll()
        if not self._signals:
            say(OWN_PREFIX, f"changed: {', '.join(sorted(set(map(os.path.relpath, self._saved))))}")

    def _start_spares(self) -> None:
        if self._spares:
            return
        for name in self._plan.arguments:
            spare = ReplicaProcess(name, self._plan.environment, self._plan.env_file, self._files)
            self._processes.append(spare)
            self._spares.append(spare)
        if self._prepare.libraries:
            for spare in self._spares:
                spare.send(self._prepare)

    def _stop(self) -> str:
        """Drain the replicas, and return what went wrong with that."""
        self._discard(self._spares)
        running = [replica for replica in self._serving if not replica.has_ended]
        if running:
            say(OWN_PREFIX, "stopping: the replicas finish their running tasks (Ctrl-C again: at once)")
        for replica in running:
            replica.is_quiet = False
            if not replica.is_retired:  # a second signal would cut its drain short
                replica.process.terminate()
        while not all(replica.has_ended for replica in running):
            if self._signals > 1:
                raise SystemExit(INTERRUPTED)
            self._poll()
        for replica in running:
            if replica.process.returncode not in (0, -signal.SIGTERM):  # one that is starting has no signal handler
                return f"replica {replica.name} {replica.ending}: see its last lines above"
        return ""

    def _ended(self) -> list[ReplicaProcess]:
        return [replica for replica in self._serving if replica.has_ended]

    def _discard(self, replicas: list[ReplicaProcess]) -> None:
        while replicas:
            replicas.pop().close()

    def _wait(self, is_over: Callable[[], bool], limit_s: float = math.inf) -> None:
        """A signal also ends the wait."""
        deadline = time.monotonic() + limit_s
        while not (self._signals or is_over()) and time.monotonic() < deadline:
            self._poll()

    def _poll(self) -> None:
        self._processes = [replica for replica in self._processes if not replica.has_ended]
        wait([descriptor for replica in self._processes for descriptor in replica.descriptors], POLL_S)
        for replica in self._processes:
            replica.poll()
        if self._plan.reloads:
            self._saved += self._files.take_saved()
        if time.monotonic() >= self._start_ends_at:
            for replica in self._serving:
                replica.end_start()


def _check_syntax(files: Sequence[str]) -> None:
    """This costs no spares, and covers modules that only a handler imports."""
    for file in (one for one in files if one.endswith(".py")):
        try:
            with suppress(OSError, ValueError):  # the import says whether that matters
                compile(Path(file).read_bytes(), file, "exec", dont_inherit=True)
        except SyntaxError as error:
            if error.lineno:
                raise ConfigError(f"{os.path.relpath(file)}, line {error.lineno}: {error.msg}") from None
