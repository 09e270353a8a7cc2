"""Follows a running replica and tells the screen what changes."""

from __future__ import annotations

import math
import re
from dataclasses import dataclass

import anyio

from actonce.cli.screen import Screen
from actonce.cli.stopping import Stop
from actonce.core.errors import ActonceError, ConfigError
from actonce.engine.engine import Engine
from actonce.engine.queries import MeshStatus, Queries
from actonce.engine.status import partition_report
from actonce.engine.status.results import Status, ViewStatus
from actonce.server.replica import Replica

LOOK_S = 0.5
"""Between two looks at the replica, and two refreshes of the table."""
STOP_LOOK_S = 0.1
"""Between two looks whether a signal came: a signal handler cannot wake the event loop."""
LOOK_SHARE_MAX = 0.05
"""Of the time: a mesh with very many tasks is looked at less often, so that looking does not slow it down."""
AGE = re.compile(
    r"\b(\d+ (s|minutes|more|tasks?( waits?)?|(times|calls|failures) in a row)"
    r"|once|it runs again|it starts again in \d+ s)\b"
)
"""What changes in a fact that is no other one when it has lasted for longer, or concerns more."""
NAMED_MAX = 5
"""Tasks that are named while the replica waits for them."""


@dataclass(frozen=True, slots=True)
class Look:
    """What one look found."""

    mesh: MeshStatus
    degraded: list[str]
    status: Status | None
    """Everything, for the table on a terminal."""
    disputed: int
    """Grows with what `heal` may find."""
    report: tuple[str, dict[str, int]] | None
    """What was done twice or is in doubt, in a sentence and in numbers; looked for when there may be more of it."""


async def watch(replica: Replica, screen: Screen, stop: Stop, join: tuple[str, ...]) -> None:
    """Tell what changes until a signal comes.

    Raises:
        ConfigError: every `join` address refuses this replica, and it has not got a mesh otherwise. Who was a member
            waits, as while the secret is changed, unless its name is taken.
    """

    def look(engine: Engine) -> tuple[Look, float]:
        queries = Queries(engine)
        began_s = queries.now()
        disputed = queries.dispute_count()
        found = Look(
            mesh=queries.mesh(),
            degraded=queries.warnings(),
            status=queries.status() if screen.wants_status else None,
            disputed=disputed,
            report=last.report if last is not None and last.disputed == disputed else _report(queries),
        )
        return found, queries.now() - began_s

    last: Look | None = None
    told: list[str] = []
    with anyio.move_on_after(LOOK_S):  # a replica that settles at once need not say first that it has not
        await replica.settled()
    while not stop.came():
        found, looked_s = await replica.inspect(look)  # a handler that blocks may keep the answer from us for long
        began_s = anyio.current_time()
        _tell_changes(screen, last, found)
        # What is over by the next look, as whenever a replica joins, would only frighten.
        lasting = found.degraded if last is not None and last.degraded else []
        _tell_degraded(screen, told, lasting)
        told = lasting
        _check_denials(found.mesh, join)
        last = found
        looked_s += anyio.current_time() - began_s
        await _pause(max(LOOK_S, looked_s / LOOK_SHARE_MAX), stop)


def _report(queries: Queries) -> tuple[str, dict[str, int]] | None:
    found = queries.report()
    words = partition_report.summary(found)
    return (words, partition_report.counts(found)) if words is not None else None


async def _pause(wait_s: float, stop: Stop) -> None:
    for _ in range(math.ceil(wait_s / STOP_LOOK_S)):
        if stop.came():
            break
        await anyio.sleep(STOP_LOOK_S)


def _tell_changes(screen: Screen, last: Look | None, found: Look) -> None:
    if found.status is not None:
        screen.show(dict(found.status))
    mesh = found.mesh
    if mesh.settled is not None and (last is None or last.mesh.settled is None):
        screen.event("settled", f"settled: {mesh.settled}", why=mesh.settled)
    if mesh.settled is not None and (last is None or mesh.view != last.mesh.view):
        screen.event("view", f"view {mesh.view['number']}: {_members(mesh.view)}", **mesh.view)
    if found.report is not None and (last is None or found.report != last.report):
        screen.event("report", found.report[0], **found.report[1])


def _tell_degraded(screen: Screen, told: list[str], facts: list[str]) -> None:
    before, now = ({AGE.sub("", fact) for fact in some} for some in (told, facts))
    for fact in facts:
        if AGE.sub("", fact) not in before:
            screen.event("degraded", f"degraded: {fact}", fact=fact)
    for fact in told:
        if AGE.sub("", fact) not in now:
            screen.event("recovered", f"no longer: {fact}", fact=fact)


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
    """Tell what the replica waits for while it drains. Ends by cancellation, or when there is no replica to look at."""
    last: list[str] | None = None
    while True:
        try:
            running = await replica.inspect(lambda engine: Queries(engine).running())
        except ActonceError:  # it ended while we looked: whether it failed is said where it was entered
            return
        if running != last:
            last = running
            named = ", ".join(running[:NAMED_MAX]) + (", ..." if len(running) > NAMED_MAX else "")
            waits = f"waits for {len(running)} running: {named} (Ctrl-C again: at once)" if running else "says goodbye"
            screen.event("leaving", f"leaving: {waits}", running=running)
        await anyio.sleep(LOOK_S)
