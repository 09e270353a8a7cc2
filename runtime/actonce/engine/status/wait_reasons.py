"""For `explain`: why an open task waits, the views of the members, and notes on the replicas that claimed it."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator

from actonce.core.ownership import Member, View
from actonce.engine.engine import Engine
from actonce.engine.status import blobs, elections, followers
from actonce.mesh.peers import Peer
from actonce.tasks.contenders import stand_in_s
from actonce.tasks.turn_queues import placement_key
from actonce_crdt import Claim, Record, TaskState, stamp_wall_s

AROUND_S = 2.0
"""Notes from this long before a task was accepted, and after it ended, may concern it."""
NOTED = (
    " is gone: ",
    " is silent: ",
    " stayed silent ",
    " answers too late",
    " knows that it is out",
    " is a member ",
    " is excluded ",
)
"""Words of the notes on other replicas; they begin with a name."""
OURS = ("settled: ", "slept for ")


def waits(engine: Engine, task: str, state: TaskState, owner: Member | None) -> str | None:
    """Why an open task does not run, as far as this replica can tell; None if it runs or has ended."""
    if pending := person(engine, task) or sink(engine, task) or blobs.wait_reason(engine, task):
        return pending
    if engine.follow:
        return followers.waits(state)
    if state.done is not None or state.task is None or task in engine.executor.running:
        return None
    if task in engine.ledger.unreadable.blocked:
        return "it has an entry that this replica cannot read: upgrade Actonce here, or cancel the task"
    if engine.ledger.eraser.dirty and engine.ledger.eraser.covers(task):
        return "its conversation is being erased"
    if engine.ledger.is_blocked(task):
        return "its archived row is damaged here, and no peer has repaired it yet"
    if active := engine.claims.groups.blockers(task):
        return f"its concurrency limit is reached. It waits for one of {len(active)} tasks to end, such as {active[0]}."
    if held := engine.stall_holds.reason(task, state):
        return held
    guard = engine.fenced.waiting(task) or elections.waits(engine, state)
    if guard:
        return guard
    membership = engine.membership
    holders = engine.claims.holders(state)
    for member in sorted(holders & membership.in_play()):
        if member in membership.view.lingering:
            return (
                f"{member.name} holds it and is silent. Another replica takes over once {member.name} is "
                "declared dead. No action is needed."
            )
        if member != engine.me:
            return None
    if owner is None:
        return "no live replica can run it. It stays open. Start a replica that has its handler."
    if owner != engine.me:
        return f"{owner.name} owns it. Only the owner starts it. Run `actonce explain` there for the reason."
    if missing := list(_missing(engine)):
        return (
            f"this replica owns it but may not act: {'; '.join(missing)}. It starts once that clears. If this "
            "lasts, check `actonce status`."
        )
    if engine.me not in holders and (why := _deferral(engine, state)):
        return why
    if state.task.kind in engine.executor.throttled:
        return (
            "other tasks of its kind wait for a quota here, or for a sink. It starts when half of them have "
            "continued. Check `actonce quota` and the sink."
        )
    if engine.executor.is_blocked:
        return (
            "the handler loop is blocked here, and no other replica has a free worker slot. It starts when either "
            "changes. If this lasts, restart this replica."
        )
    pool = engine.executor.slots.pool_of(state.task.kind)
    if not pool.free:
        return (
            f"all {pool.size} worker slots are taken here, and no other replica has a free one. It "
            f"starts when one is free. {engine.executor.slots.advice(pool)}"
        )
    return None


def person(engine: Engine, task: str) -> str | None:
    """The wait reason of a task with an in-doubt effect that a person must resolve, or None."""
    pending = engine.doubts.of(task)
    return (
        "waits for a person: an effect is in doubt. Check at the sink, then run "
        f"`actonce doubts resolve {shlex.quote(pending[0])}` with --posted, --resend or --skip."
        if pending
        else None
    )


def sink(engine: Engine, task: str) -> str | None:
    """The wait reason of a task whose handler waits here for a sink that is backing off, or None."""
    run = engine.executor.running.get(task)
    left_s = run.backoff_until - engine.world.now() if run is not None else 0.0
    return (
        f"its sink is backing off for {left_s:.0f} s more. The post is retried then. If this recurs, check the sink."
        if left_s > 0
        else None
    )


def _deferral(engine: Engine, state: TaskState) -> str | None:
    """Why this replica does not yet claim a task that it owns, although it may act."""
    assert state.task is not None
    spec = engine.agent.tasks[state.task.kind]
    left_s = stand_in_s(engine.membership, spec, placement_key(state.task.key, state), engine.world.now())
    if left_s > 0:
        return (
            f"its preferred replica is gone and has {left_s:.0f} s more to return. Another replica then takes "
            "it. Restart that replica, or wait."
        )
    if engine.executor.must_wait(state):
        return (
            "a process died while it ran, and another such task runs here. Such tasks start one at a time. No "
            "action is needed."
        )
    return None


def _missing(engine: Engine) -> Iterator[str]:
    """The conditions for acting that are not met."""
    membership = engine.membership
    now = engine.world.now()
    if engine.gate.shut:
        yield "its gate is closed"
    if membership.settled is None:
        yield "it has not caught up since its start"
    elif membership.act_until() <= now:
        for member in sorted(membership.required()):
            problem = _promise(engine, membership.peers.get(member.name), member)
            if problem:
                yield f"{member.name} {problem}"


def _promise(engine: Engine, peer: Peer | None, member: Member) -> str:
    """What is wrong with this member's promise; "" if nothing."""
    if peer is None or peer.member != member or not peer.linked:
        return "is not linked"
    if not peer.promises(engine.me):
        return "does not list this replica as live"
    age_s = engine.world.now() - peer.contact
    if age_s >= engine.settings.contact_window_s:
        return (
            f"has not answered for {age_s:.1f} s" if age_s < 1e6 else "has announced entries that are not read here yet"
        )
    return ""


def views(engine: Engine) -> list[str]:
    """This replica's view, and the views that the other members have announced."""
    membership = engine.membership
    lines = [f"{engine.me.name}: {_view(membership.view)}"]
    for member in sorted(membership.in_play() - {engine.me}):
        peer = membership.peers.get(member.name)
        known = peer is not None and peer.member == member and peer.view is not None
        announced = (
            _view(peer.view) if peer is not None and known and peer.view is not None else "none announced so far"
        )
        silent = "; silent, keeps its tasks for the grace period" if member in membership.view.lingering else ""
        problem = "" if silent else _promise(engine, peer, member)
        lines.append(f"{member.name}: {announced}{silent}{f'; {problem}' if problem else ''}")
    return lines


def _view(view: View) -> str:
    names = ", ".join(sorted(member.name for member in view.members)) or "nobody: it has not caught up"
    silent = ", ".join(sorted(member.name for member in view.lingering))
    return f"{view.number}, of {names}" + (f" (silent: {silent})" if silent else "")


def noted(engine: Engine, state: TaskState, records: Iterable[Record]) -> list[tuple[float, str]]:
    """(unix time, note) about this replica and the task's claimants, from the time when the task was open."""
    claims = [record for record in records if isinstance(record, Claim)]
    names = {record.author for record in claims} | {record.claimant[0] for record in claims}
    if state.task is None:
        return []
    since = stamp_wall_s(state.task.stamp) - AROUND_S
    until = stamp_wall_s(state.done.stamp) + AROUND_S if state.done is not None else float("inf")
    return [
        (at, text)
        for at, text in engine.notes
        if since <= at <= until and (_of_others(text, names) or text.startswith(OURS))
    ]


def _of_others(text: str, names: set[str]) -> bool:
    name, _, rest = text.partition(" ")
    return name in names and f" {rest}".startswith(NOTED)
