"""Polls the replica of `actonce run` and prints what changes."""

from __future__ import annotations

import math
import socket
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import anyio

from actonce.cli.screen import Screen
from actonce.cli.stopping import Stop
from actonce.core.errors import ActonceError, ConfigError
from actonce.core.problems import Problem
from actonce.core.slices import SLICE_S
from actonce.engine.engine import Engine
from actonce.facade.queries import MeshStatus, Queries
from actonce.facade.status import partition_report
from actonce.facade.status.results import Status, ViewStatus
from actonce.facade.status.steps import Finished, Steps, advance
from actonce.mesh.catch_up import Settled
from actonce.server.replica import Replica

POLL_S = 0.5
"""Interval between two snapshots, and between two refreshes of the table."""
STOP_POLL_S = 0.1
"""Interval between two checks for a signal: a signal handler cannot wake the event loop."""
POLL_SHARE_MAX = 0.05
"""The share of time spent on snapshots. A mesh with very many tasks is polled less often, so that polling does not
slow it down.
"""
REPORT_PAUSE_S_MAX = 60.0
"""The longest time between two reads of a partition report that keeps changing."""
NAMED_MAX = 5
"""How many running tasks are named while the replica drains."""


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A snapshot of the replica."""

    mesh: MeshStatus
    degraded: list[Problem]
    status: Status | None
    """The full status, only for the table on a terminal."""


class _ReportWatch:
    """Prints the summary of the partition report when it changes."""

    def __init__(self, replica: Replica, screen: Screen, stop: Stop) -> None:
        self._replica = replica
        self._screen = screen
        self._stop = stop
        self._disputed: tuple[int, int] | None = None
        self._counts: dict[str, int] | None = None
        self._due_at = -math.inf
        self._is_due = True
        self._steps: Steps[dict[str, Any]] | None = None
        self._finished: Finished[dict[str, Any]] | None = None

    def begin(self, queries: Queries) -> None:
        """On the engine thread: start reading the report if it may have changed. A short one is read at once."""
        disputed = queries.dispute_counts()
        if disputed != self._disputed and self._is_due:
            self._disputed = disputed
            self._steps = queries.disputes()
            self._finished = advance(self._steps, queries.now)

    async def finish(self) -> None:
        """Read the rest, and print the summary. A report that takes long is read less often."""
        steps = self._steps
        self._steps = None
        began_s = anyio.current_time()
        self._is_due = began_s >= self._due_at
        if steps is None:
            return
        finished = self._finished
        while finished is None:
            if self._stop.came():
                return
            finished = await self._replica.inspect(lambda engine: advance(steps, Queries(engine).now))
            self._due_at = began_s + min(REPORT_PAUSE_S_MAX, (anyio.current_time() - began_s) / POLL_SHARE_MAX)
            self._is_due = False
        summary = partition_report.summary(finished.value)
        counts = partition_report.counts(finished.value)
        if summary is not None and counts != self._counts:
            self._screen.event("report", summary, **counts)
        self._counts = counts


class _SnapshotRead:
    """Takes one snapshot, in as many turns of the engine as that needs."""

    def __init__(self, screen: Screen, report: _ReportWatch) -> None:
        self._screen = screen
        self._report = report
        self._steps: Steps[Snapshot] | None = None
        self._took_s = 0.0

    async def finish(self, replica: Replica) -> tuple[Snapshot, float]:
        """The snapshot, and the time that it took the engine. A handler that delays the replies adds none."""
        while (finished := await replica.inspect(self._advance)) is None:
            pass
        return finished.value, self._took_s

    def _advance(self, engine: Engine) -> Finished[Snapshot] | None:
        queries = Queries(engine)
        began_s = queries.now()
        self._steps = self._steps or self._read(queries)
        finished = advance(self._steps, queries.now)
        # A turn that took longer was starved or stopped. The next snapshot must come soon enough to tell of that.
        self._took_s += min(queries.now() - began_s, 2 * SLICE_S)
        return finished

    def _read(self, queries: Queries) -> Steps[Snapshot]:
        status = (yield from queries.read_status()) if self._screen.wants_status else None
        problems = yield from queries.read_problems()
        self._report.begin(queries)
        return Snapshot(mesh=queries.mesh(), degraded=problems, status=status)


async def watch(
    replica: Replica, screen: Screen, stop: Stop, join: tuple[str, ...], *, new: bool = False, data: Path | None = None
) -> None:
    """Print changes until a signal arrives.

    Args:
        new: the replica was started with --new.
        data: its data folder, if the user has chosen that or the working directory.

    Raises:
        ConfigError: every `join` address refuses this replica, and it has no mesh otherwise. A former member keeps
            waiting, as during a change of the secret, unless its name is taken.
    """

    last: Snapshot | None = None
    printed: dict[str, str] = {}
    report = _ReportWatch(replica, screen, stop)
    with anyio.move_on_after(POLL_S):  # a replica that settles at once need not say first that it has not
        await replica.settled()
    while not stop.came():
        snapshot, took_s = await _SnapshotRead(screen, report).finish(replica)
        began_s = anyio.current_time()
        _tell_changes(screen, last, snapshot)
        has_just_settled = snapshot.mesh.settled is not None and (last is None or last.mesh.settled is None)
        if data is not None and has_just_settled and snapshot.mesh.settled == Settled.NEW.value:
            _tell_founded(screen, data)
        if new and has_just_settled and snapshot.mesh.view["members"] == [replica.name]:
            await _tell_alone(replica, screen, join)
        # Skip warnings that are gone by the next snapshot, as whenever a replica joins.
        lasting = snapshot.degraded if last is not None and last.degraded else []
        _tell_degraded(screen, printed, lasting)
        _check_denials(snapshot.mesh, join)
        last = snapshot
        took_s += anyio.current_time() - began_s
        await report.finish()
        await _pause(max(POLL_S, took_s / POLL_SHARE_MAX), stop)


async def _pause(wait_s: float, stop: Stop) -> None:
    for _ in range(math.ceil(wait_s / STOP_POLL_S)):
        if stop.came():
            break
        await anyio.sleep(STOP_POLL_S)


def _tell_changes(screen: Screen, last: Snapshot | None, snapshot: Snapshot) -> None:
    if snapshot.status is not None:
        screen.show(dict(snapshot.status))
    mesh = snapshot.mesh
    if mesh.settled is not None and (last is None or last.mesh.settled is None):
        screen.event("settled", f"settled: {mesh.settled}", why=mesh.settled)
    if mesh.settled is not None and (last is None or mesh.view != last.mesh.view):
        screen.event("view", f"view {mesh.view['number']}: {_members(mesh.view)}", **mesh.view)


def _tell_founded(screen: Screen, data: Path) -> None:
    """The default folder is relative, so a start in another working directory founds a second mesh."""
    folder = str(data.absolute())
    screen.event(
        "founded",
        f"founded: neither {folder} nor a peer held a mesh, so this one is new. If the agent has run before, its work "
        "is forgotten and can be repeated: stop all replicas, and give each its old folder with --data.",
        data=folder,
    )


async def _tell_alone(replica: Replica, screen: Screen, join: tuple[str, ...]) -> None:
    """Say how to add a replica. Two meshes cannot find each other, so this is the only warning of a second --new."""
    announced = await replica.inspect(lambda engine: Queries(engine).address())
    if join:  # only the URL of a broker can go with --new
        address = ",".join(join)
    elif announced.startswith(":"):  # it listens on all interfaces
        address = socket.gethostname() + announced
    else:
        address = announced or replica.address
    screen.event(
        "alone",
        "alone: this replica was started with --new, and is the only one of its mesh. Another replica with --new would "
        "be a second mesh, which repeats all the work. "
        f"Start the next one with `--join {address}` in place of --new. "
        "If another replica is running already, restart this one with --join and that replica's address.",
        join=address,
    )


def _tell_degraded(screen: Screen, printed: dict[str, str], problems: list[Problem]) -> None:
    """Tell which problems have begun and which are over. `printed` has the text of each that was told, by its key."""
    for problem in problems:
        if problem.key not in printed:
            fact = printed[problem.key] = str(problem)
            screen.event("degraded", f"degraded: {fact}", fact=fact, problem=problem.key)
    holding = {key for problem in problems for key in (problem.key, *problem.implies)}
    for key in [key for key in printed if key not in holding]:
        fact = printed.pop(key)
        screen.event("recovered", f"no longer: {fact}", fact=fact, problem=key)


def _members(view: ViewStatus) -> str:
    members = ", ".join(view["members"])
    return f"{members} (silent: {', '.join(view['lingering'])})" if view["lingering"] else members


def _check_denials(mesh: MeshStatus, join: tuple[str, ...]) -> None:
    if not join or mesh.settled is not None or mesh.linked or not all(address in mesh.denials for address in join):
        return
    reason = mesh.denials[join[0]]
    waits = mesh.patient if "name taken" in reason else mesh.view["members"]
    if waits:
        return
    advice = "; --secret-file must name the secret of that mesh" if "secret" in reason else ""
    which = join[0] if len(join) == 1 else "every --join address"
    raise ConfigError(f"{which} refuses this replica: {reason}{advice}")


async def watch_leaving(replica: Replica, screen: Screen) -> None:
    """Print what the replica waits for while it drains. Ends when cancelled, or when the replica has ended."""
    last: tuple[list[str], str | None] | None = None
    while True:
        try:
            running = await replica.inspect(lambda engine: Queries(engine).running())
            last_copy = await replica.inspect(lambda engine: Queries(engine).last_copy_warning())
        except ActonceError:  # the replica ended; a failure is raised where it was entered
            return
        if (running, last_copy) != last:
            last = running, last_copy
            named = ", ".join(running[:NAMED_MAX]) + (", ..." if len(running) > NAMED_MAX else "")
            waits = "says goodbye" if last_copy is None else f"waits for a peer, because {last_copy}"
            if running:
                waits = f"waits for {len(running)} running: {named} (Ctrl-C again: at once)"
            screen.event("leaving", f"leaving: {waits}", running=running)
        await anyio.sleep(POLL_S)
