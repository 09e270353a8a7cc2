"""Explains why an open task does not run, as far as this replica can tell. Read-only.

A *wait reason* is a sentence for an operator, such as "all 8 worker slots are taken here". `actonce explain` shows it
(`waits`), and the report of overdue tasks also counts by its `Cause` (`of_overdue`, `of_dormant`). Several obstacles
may apply at once. Each function checks them in a fixed order, and gives the first.

The *owner* of a task is the live replica that ranks first for it. Its *holders* have claimed it, or have asked its
guard for a claim. A member is *in play* while it is live, or *lingering*: silent, but not yet declared dead.

For `explain`, the module also describes the members' views, and picks the engine's notes that may concern a task. These
are no `Step` entries, but the lines of text in `engine.notes`, a short log in RAM of events such as a peer's silence.
"""

from __future__ import annotations

import math
import shlex
from collections.abc import Iterable, Iterator
from enum import StrEnum
from typing import NamedTuple

from actonce.core import ownership
from actonce.core.ownership import Member, View
from actonce.core.placement import SPREAD
from actonce.core.times import moment
from actonce.engine.engine import Engine
from actonce.facade.status import blobs, control, elections, followers, outages, pairs
from actonce.facade.status import waits as wait_report
from actonce.facade.status.effects import cause_of, waits_out_lag
from actonce.features.conversations.taking import taker_of
from actonce.features.effects.supplied import RESULT_HINT
from actonce.mesh.condition import Condition
from actonce.mesh.peers import Peer
from actonce.model.run import Run
from actonce.tasks import readiness
from actonce.tasks.claiming.contenders import stand_in_s
from actonce.tasks.claiming.delegation import is_delegated_to
from actonce.tasks.control_state import describe
from actonce.tasks.poison.trials import LAST_UP_S
from actonce.tasks.turns.queues import placement_key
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
"""In the engine's notes about another replica, one of these follows that replica's name, as in "b is silent: ...".

The notes are plain text, so these and `OURS` must match the wording with which they are written.
"""
OURS = ("settled: ", "slept for ")
"""The engine's notes about this replica itself begin with one of these."""


class Cause(StrEnum):
    """Why a due task does not start. The values are labels of a metric."""

    SLOTS = "slots"
    WORKER_PROCESSES = "worker_processes"
    THROTTLED = "throttled"
    CONCURRENCY = "concurrency"
    RATE = "rate"
    EARLIER_TURN = "earlier_turn"
    DEPENDENCY = "dependency"
    DORMANT = "dormant"
    PAUSED = "paused"
    STANDBY = "standby"
    NO_HANDLER = "no_handler"
    GUARD = "guard"
    CANNOT_ACT = "cannot_act"
    LOOP_BLOCKED = "loop_blocked"
    TAKEOVER = "takeover"
    STALL_SUSPECT = "stall_suspect"
    CRASH_SUSPECT = "crash_suspect"
    DELEGATED = "delegated"
    REPLICATION = "replication"
    UNREADABLE = "unreadable"
    ERASURE = "erasure"
    STORAGE = "storage"
    DISK = "disk"
    OTHER_REPLICA = "other_replica"
    UNKNOWN = "unknown"


class Reason(NamedTuple):
    """A cause, and what an operator reads of it."""

    cause: Cause
    text: str


NO_HANDLER = Reason(
    Cause.NO_HANDLER, "no live replica can run it. It stays open. Start a replica that has its handler."
)


def waits(engine: Engine, task: str, state: TaskState, owner: Member | None) -> str | None:
    """Why an open task does not get on, as far as this replica can tell. `owner` is None if none is known.

    Returns None if the task has ended, or has nothing in its way, as when it is at work here or on a live replica.
    """
    # These three come first, because they can hold up a handler that has already begun.
    if pending := person(engine, task) or sink(engine, task) or blobs.wait_reason(engine, task):
        return pending
    if engine.follow:
        return followers.waits(state)
    if state.done is not None or state.task is None:
        return None
    if engine.executor.is_at_work(task):
        return elections.waits_in_minority(engine, state)
    reason = _blocked(engine, task) or _unstarted(engine, state, owner)
    return reason.text if reason is not None else None


def of_overdue(engine: Engine, state: TaskState) -> Reason:
    """Why a task that is due has not started."""
    assert state.task is not None
    task = state.task.key
    kind = state.task.kind
    run = engine.executor.running.get(task)
    if run is not None and not run.revoked:
        return _not_begun(engine, run)
    if blocked := _blocked(engine, task):
        return blocked
    wait = readiness.waits(state, engine.ledger.task, math.inf)  # at an infinite time, only dependencies are left
    if wait is not None:
        return Reason(Cause.DEPENDENCY, held_by_task(engine, wait.on))
    if state.turn is not None and (damaged := engine.ledger.dormant.damaged_turns(state.turn.conversation)):
        return Reason(
            Cause.STORAGE, f"waits until a peer has repaired {damaged[0]}, a damaged turn of its conversation"
        )
    if text := held_by_turn(engine, state):
        head = engine.ledger.task(engine.turns.blocker(task) or "")
        its_wait = outages.reason(engine, head) or wait_report.reason(engine, head)
        return Reason(Cause.EARLIER_TURN, f"{text}, which {its_wait}" if its_wait else text)
    if engine.controls.held(kind):
        return _paused(engine, kind)
    if text := held_by_control(engine, state):
        return Reason(Cause.STANDBY, text)
    if engine.membership.settled is None:  # it knows no owner
        return _cannot_act(engine) or _unknown(engine)
    return _unstarted(engine, state, _owner(engine, state)) or _unknown(engine)


def of_dormant(engine: Engine, kind: str) -> Reason:
    """Why due tasks of a kind are not loaded from disk."""
    if engine.controls.held(kind):
        return _paused(engine, kind)
    if engine.membership.settled is not None:
        can_run_kind = engine.membership.able(kind)
        if not any(map(can_run_kind, engine.membership.in_play())):
            return NO_HANDLER
    return Reason(Cause.DORMANT, "it is on disk, and is loaded once the earlier due tasks of its kind have started.")


def _loop_blocked(engine: Engine) -> Reason:
    advice = elections.restart_advice(engine, "If this lasts, restart this replica.", [engine.me.name])
    return Reason(
        Cause.LOOP_BLOCKED,
        "the handler loop is blocked here, and no other replica has a free worker slot. It starts when either "
        f"changes. {advice}",
    )


def _unknown(engine: Engine) -> Reason:
    advice = elections.restart_advice(engine, "A restart of this replica may help.", [engine.me.name])
    return Reason(Cause.UNKNOWN, f"no cause is known. If this lasts, report it as a bug. {advice}")


def _paused(engine: Engine, kind: str) -> Reason:
    """Explain why a whole kind is held back: by a control command, or else for lack of disk space."""
    if not engine.controls.held_by_command(kind):
        return Reason(Cause.DISK, f"does not start: {engine.controls.disk_pause}. Free space there.")
    commands = "; ".join(map(describe, engine.controls.for_kind(kind)))
    return Reason(Cause.PAUSED, f"does not start: {commands}. {control.RESUME}")


def _owner(engine: Engine, state: TaskState) -> Member | None:
    assert state.task is not None
    spec = engine.agent.tasks.get(state.task.kind)
    key = placement_key(state.task.key, state)
    able = engine.membership.able(state.task.kind)
    return ownership.owner(key, engine.membership.in_play(), able, spec.placement if spec is not None else SPREAD)


def held_by_task(engine: Engine, other: str) -> str:
    """The wait reason of a task that comes after this unfinished one."""
    if engine.ledger.task(other).task is not None:
        return f"waits for {other}"
    return (
        f"waits for {other}, which is not known here. It cannot start without it. Submit that task, or cancel this one."
    )


def held_by_turn(engine: Engine, state: TaskState) -> str | None:
    """The wait reason of a turn that is not the head of its conversation."""
    if state.turn is None or engine.executor.is_at_work(state.turn.key):
        return None
    head = engine.turns.blocker(state.turn.key)
    if head and taker_of(engine.ledger, state.turn.key) == head:
        return f"was merged into {head}, and gets its outcome"
    return f"waits for {head}, the current turn of the conversation {state.turn.conversation}" if head else None


def held_by_rate(engine: Engine, task: str) -> str | None:
    """The wait reason of a task whose rate has no room. Others of its key may be ahead of it."""
    groups = engine.claims.groups
    if task in groups.awaiting_upgrade:
        return "waits for its rate, which needs every replica to be upgraded. `actonce upgrade` shows what is missing."
    until_ms = groups.rates.full_until_ms(task)
    return f"waits for its rate, at least until {moment(until_ms / 1000)}" if until_ms else None


def held_by_control(engine: Engine, state: TaskState) -> str | None:
    """The wait reason of an open task that a control command holds back, as far as this replica can tell."""
    if state.task is None or not engine.controls.concerns(state.task.kind):
        return None
    task = state.task.key
    kind = state.task.kind
    members = engine.membership.in_play()
    holders = engine.claims.holders(state) & members
    if engine.executor.is_at_work(task):
        return None
    if holders and engine.me not in holders:
        # The task may be running on its holder, unless a command has cancelled what ran of its kind.
        is_cancelled = engine.controls.cancelled_by(kind, engine.world.wall(), engine.settings.drain_s)
        return control.held(engine.controls, state, min(holders).name) if is_cancelled else None
    would_start_it = engine.me if holders else _owner(engine, state)
    return control.held(engine.controls, state, (would_start_it or engine.me).name)


def _not_begun(engine: Engine, run: Run) -> Reason:
    """Explain why a handler has not begun, although this replica has claimed its task and made a `Run` for it."""
    if text := blobs.wait_reason(engine, run.task):
        return Reason(Cause.STORAGE, text)
    if run.awaits_worker_since < math.inf:
        text = (
            "all worker processes are busy here. It starts when one is free. Raise --process-workers, or add a replica."
        )
        return Reason(Cause.WORKER_PROCESSES, text)
    if run.job is not None:  # it was handed to the handler loop
        return _loop_blocked(engine)
    if text := elections.waits_in_minority(engine, engine.ledger.task(run.task)):
        return Reason(Cause.GUARD, text)
    return _cannot_act(engine) or Reason(
        Cause.REPLICATION, "its claim is not yet on the disk here and read by every member. Check disks and links."
    )


def _blocked(engine: Engine, task: str) -> Reason | None:
    """Explain why the task's stored entries cannot be used here, if that is so."""
    if task in engine.ledger.unreadable.blocked:
        text = "it has an entry that this replica cannot read: upgrade Actonce here, or cancel the task"
        return Reason(Cause.UNREADABLE, text)
    if engine.ledger.eraser.dirty and engine.ledger.eraser.covers(task):
        return Reason(Cause.ERASURE, "its conversation is being erased")
    if engine.ledger.is_blocked(task):
        return Reason(Cause.STORAGE, "its archived row is damaged here, and no peer has repaired it yet")
    return None


def _unstarted(engine: Engine, state: TaskState, owner: Member | None) -> Reason | None:
    """Explain an open task that does not run here. Return None if another replica has it, or nothing is in its way."""
    assert state.task is not None
    task = state.task.key
    if text := held_by_rate(engine, task):
        return Reason(Cause.RATE, text)
    if active := engine.claims.groups.blockers(task):
        text = f"its concurrency limit is reached. It waits for one of {len(active)} tasks to end, such as {active[0]}."
        return Reason(Cause.CONCURRENCY, text)
    if no_majority := elections.waits_in_minority(engine, state):
        return Reason(Cause.GUARD, no_majority)
    if held := engine.stall_holds.reason(task, state):
        return Reason(Cause.STALL_SUSPECT, held)
    holders = engine.claims.holders(state) & engine.membership.in_play()
    if not holders and engine.guards.awaits_upgrade(state.task.kind):
        return Reason(Cause.GUARD, f"it does not start on this replica, because {pairs.upgrade_wait(engine)}")
    guard_wait = elections.waits(engine, state)
    # An unclaimed task waits for its guard only if no claim could be granted now. Otherwise other causes come first.
    if guard_wait and (holders or not engine.guards.of(state.task.kind).may_ask()):
        return Reason(Cause.GUARD, guard_wait)
    for member in sorted(holders):
        if member in engine.membership.view.lingering:
            return Reason(
                Cause.TAKEOVER,
                f"{member.name} holds it and is silent. Another replica takes over once {member.name} is "
                "declared dead. No action is needed.",
            )
        if member != engine.me:
            return None
    if owner is None:
        return NO_HANDLER if engine.membership.settled is not None else _cannot_act(engine)
    if owner != engine.me and not holders:
        return _at_owner(engine, owner)
    # From here on, it is for this replica to start the task.
    if reason := _cannot_act(engine):
        return reason
    if not holders and (reason := _deferral(engine, state)):
        return reason
    if reason := _no_room(engine, state):
        return reason
    return Reason(Cause.GUARD, guard_wait) if guard_wait else None


def _at_owner(engine: Engine, owner: Member) -> Reason:
    """Explain an unclaimed task that another replica owns, as far as that replica's heartbeats tell."""
    peer = engine.membership.peers.get(owner.name)
    cause = Cause.OTHER_REPLICA
    fact = ""
    if Condition.LOOP_BLOCKED in engine.membership.condition_of(owner):
        cause = Cause.LOOP_BLOCKED
        fact = " Its handler loop is blocked."
    elif peer is not None and peer.linked and peer.free <= 0:
        cause = Cause.SLOTS
        fact = " It has no free worker slot."
    text = f"{owner.name} owns it.{fact} Only the owner starts it. Run `actonce explain` there for the reason."
    return Reason(cause, text)


def _cannot_act(engine: Engine) -> Reason | None:
    """Explain why this replica may start no task at all, if that is so.

    It is also used before this replica has caught up, when no owner is known.
    """
    missing = "; ".join(_missing(engine))
    if not missing:
        return None
    subject = "this replica" if engine.membership.settled is None else "this replica owns it but"
    return Reason(
        Cause.CANNOT_ACT,
        f"{subject} may not act: {missing}. It starts once that clears. If this lasts, check `actonce status`.",
    )


def _no_room(engine: Engine, state: TaskState) -> Reason | None:
    """Why this replica does not start a task that it could claim, or has claimed."""
    assert state.task is not None
    if state.task.kind in engine.executor.waits.throttled:
        return Reason(
            Cause.THROTTLED,
            "other tasks of its kind wait for a quota here, or for a sink or a worker process. It starts when half "
            "of them have continued. Check `actonce quota` and the sink.",
        )
    if engine.executor.is_blocked:
        return _loop_blocked(engine)
    pool = engine.executor.slots.pool_of(state.task.kind)
    if not pool.free:
        return Reason(
            Cause.SLOTS,
            f"all {pool.size} worker slots are taken here, and no other replica has a free one. It "
            f"starts when one is free. {engine.executor.slots.advice(pool)}",
        )
    claim = state.standing
    if claim is not None and is_delegated_to(engine.me, claim) and not engine.executor.has(state.task.key):
        return Reason(Cause.DELEGATED, f"{claim.author} has handed it to this replica, which cannot start it yet.")
    return None


def person(engine: Engine, task: str) -> str | None:
    """The wait reason of a task with an in-doubt effect that a person must resolve, or None.

    It gives the command for the first such effect. A paused task may also ask its service again, which may resolve it.
    """
    pending = engine.doubts.of(task)
    if not pending:
        return None
    for_person = [key for key in pending if not waits_out_lag(engine, key)]
    if not for_person:
        cause = cause_of(engine, pending[0])
        return f"waits for its service, which is asked again: an effect is in doubt, and needs no answer yet.{cause}"
    due_s = engine.pauses.due_in_s(task)
    awaited = "a person" if due_s in (None, math.inf) else "its service, which is asked again, or for a person"
    return (
        f"waits for {awaited}: an effect is in doubt. Check at the sink, then run "
        f"`actonce doubts resolve {shlex.quote(for_person[0])}` with --posted, --resend or --skip. {RESULT_HINT}"
        f"{cause_of(engine, for_person[0])}"
    )


def sink(engine: Engine, task: str) -> str | None:
    """The wait reason of a task whose handler waits here for a sink that is backing off, or None."""
    run = engine.executor.running.get(task)
    if run is None:
        return None
    left_s = run.backoff_until - engine.world.now()
    if left_s <= 0:
        return None
    return f"its sink is backing off for {left_s:.0f} s more. The post is retried then. If this recurs, check the sink."


def _deferral(engine: Engine, state: TaskState) -> Reason | None:
    """Why this replica does not yet claim a task that it owns, although it may act."""
    assert state.task is not None
    if engine.claims.groups.lacks_ticket(state.task.key):
        text = "its concurrency limit has room, but the replica that owns the limit has not given it a place yet."
        return Reason(Cause.CONCURRENCY, text)
    if engine.claims.groups.rates.is_waiting(state.task.key):
        return Reason(Cause.RATE, "its rate has room, but other tasks of its key come first, or it has no place yet.")
    spec = engine.agent.tasks[state.task.kind]
    left_s = stand_in_s(engine.membership, spec, placement_key(state.task.key, state), engine.world.now())
    if left_s > 0:
        return Reason(
            Cause.TAKEOVER,
            f"its preferred replica is gone and has {left_s:.0f} s more to return. Another replica then takes "
            "it. Restart that replica, or wait.",
        )
    # After a partition, a holder may be about to be in play again: see `tasks/claiming/merge_holds.py`.
    if any(any(engine.membership.returning_with(member)) for member in engine.claims.holders(state)):
        return Reason(Cause.TAKEOVER, "its claimant is about to be a member again, and keeps it. No action is needed.")
    if engine.executor.must_wait(state):
        return Reason(
            Cause.CRASH_SUSPECT,
            "a process died while it ran, for the third time or more. Such tasks start apart, so that the one which "
            "kills is found. No action is needed.",
        )
    if engine.executor.trials.holds(state.task.key):
        return Reason(
            Cause.CRASH_SUSPECT,
            "two processes have died in a row, and it may have killed one. This replica is the last, and waits up to "
            f"{LAST_UP_S:.0f} s for another before it starts the task. No action is needed.",
        )
    if engine.executor.trials.is_trying:
        return Reason(Cause.CRASH_SUSPECT, "processes have died, and the tasks that may have killed them start first.")
    return None


def _missing(engine: Engine) -> Iterator[str]:
    """The conditions for acting that are not met."""
    membership = engine.membership
    now = engine.world.now()
    if engine.gate.shut:
        yield "its gate is closed"
    if not engine.claims.enabled:
        yield "it is shutting down"
    if membership.settled is None:
        yield "it has not caught up since its start"
    elif membership.act_until() <= now:
        for member in sorted(membership.required()):
            problem = _promise(engine, membership.peers.get(member.name), member)
            if problem:
                yield f"{member.name} {problem}"


def _promise(engine: Engine, peer: Peer | None, member: Member) -> str:
    """Say what is wrong with the promise that this replica needs from a member to act, or return "" if nothing is.

    A member promises by answering a recent heartbeat with a view that lists this replica: see `core/ownership.py`.
    Without that, it may have declared this replica dead and taken its tasks over. The text follows the member's name.
    """
    if peer is None or peer.member != member or not peer.linked:
        return "is not linked"
    if not peer.promises(engine.me):
        return "does not list this replica as live"
    age_s = engine.world.now() - peer.contact
    if age_s < engine.settings.contact_window_s:
        return ""
    if age_s < 1e6:
        return f"has not answered for {age_s:.1f} s"
    # The age is infinite: an answer counts as contact only once this replica has read all that the peer had read.
    return "has announced entries that are not read here yet"


def views(engine: Engine) -> list[str]:
    """This replica's view, and the views that the other members have announced."""
    membership = engine.membership
    lines = [f"{engine.me.name}: {_view(membership.view)}"]
    for member in sorted(membership.in_play() - {engine.me}):
        peer = membership.peers.get(member.name)
        announced = "none announced so far"
        if peer is not None and peer.member == member and peer.view is not None:
            announced = _view(peer.view)
        line = f"{member.name}: {announced}"
        if member in membership.view.lingering:
            line += "; silent, keeps its tasks for the grace period"
        elif problem := _promise(engine, peer, member):
            line += f"; {problem}"
        lines.append(line)
    return lines


def _view(view: View) -> str:
    names = ", ".join(sorted(member.name for member in view.members)) or "nobody: it has not caught up"
    silent = ", ".join(sorted(member.name for member in view.lingering))
    return f"{view.number}, of {names}" + (f" (silent: {silent})" if silent else "")


def noted(engine: Engine, state: TaskState, records: Iterable[Record]) -> list[tuple[float, str]]:
    """Return the engine's notes about this replica and the task's claimants, from the time when the task was open.

    Each is a pair of a unix time and a text.
    """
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
    """Whether a note says that one of these replicas has joined, left or fallen silent."""
    name, _, rest = text.partition(" ")
    return name in names and f" {rest}".startswith(NOTED)
