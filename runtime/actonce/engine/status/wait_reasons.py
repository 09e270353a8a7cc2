"""For `explain`: what keeps an open task from going on, the views in play, what became of the replicas that had it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from actonce.core.ownership import Member, View
from actonce.engine.engine import Engine
from actonce.engine.status import elections, followers
from actonce.mesh.peers import Peer
from actonce.tasks.contenders import stand_in_s
from actonce_crdt import Claim, Record, TaskState, stamp_wall_s

AROUND_S = 2.0
"""How long before a task came in, and after it ended, a note may concern it."""
NOTED = (" is gone: ", " is silent: ", " stayed silent ", " answers too late", " knows that it is out", " is a member ")
"""Words of the notes on other replicas; they begin with a name."""
OURS = ("settled: ", "slept for ")


def waits(engine: Engine, task: str, state: TaskState, owner: Member | None) -> str | None:
    """Why an open task does not run, as far as this replica can tell; None when it runs, or is over."""
    if asked := person(engine, task) or sink(engine, task):
        return asked
    if engine.follow:
        return followers.waits(state)
    if state.done is not None or state.task is None or task in engine.executor.running:
        return None
    guard = engine.fenced.waiting(task) or elections.waits(engine, state)
    if guard:
        return guard
    membership = engine.membership
    holders = engine.claims.holders(state)
    for member in sorted(holders & membership.in_play()):
        if member in membership.view.lingering:
            return f"{member.name} has it and is silent; it is taken over when {member.name} is given up"
        if member != engine.me:
            return None
    if owner is None:
        return "no replica in play can take it"
    if owner != engine.me:
        return f"{owner.name} owns it: its status says why it does not begin"
    if missing := list(_missing(engine)):
        return f"we own it and may not act: {'; '.join(missing)}"
    if engine.me not in holders and (why := _put_off(engine, state)):
        return why
    if state.task.kind in engine.executor.throttled:
        return "other tasks of its kind wait for a quota here, or for a sink: it begins when half of them have gone on"
    if not engine.executor.free:
        return f"all {engine.settings.slots} slots are taken here, and nobody else has a free one"
    return None


def person(engine: Engine, task: str) -> str | None:
    """What a person has to say before this task goes on; None for nothing."""
    asked = engine.doubts.of(task)
    return f"waits for a person: actonce doubts resolve {asked[0]}" if asked else None


def sink(engine: Engine, task: str) -> str | None:
    """For how long the sink for which its handler waits here is left alone; None where it does not wait."""
    run = engine.executor.running.get(task)
    left_s = run.backoff_until - engine.world.now() if run is not None else 0.0
    return f"its sink is left alone for {left_s:.0f} s more" if left_s > 0 else None


def _put_off(engine: Engine, state: TaskState) -> str | None:
    """Why we do not claim what is ours yet, though we may act."""
    assert state.task is not None
    spec = engine.agent.tasks[state.task.kind]
    left_s = stand_in_s(engine.membership, spec, state.task.key, engine.world.now())
    if left_s > 0:
        return f"whoever comes first for it is gone, and has {left_s:.0f} s more to come back"
    if engine.executor.must_wait(state):
        return "a process died while it ran, and another such task runs here: these begin one at a time"
    return None


def _missing(engine: Engine) -> Iterator[str]:
    """What we lack for acting."""
    membership, now = engine.membership, engine.world.now()
    if engine.gate.shut:
        yield "effects are held back here"
    if membership.settled is None:
        yield "we have not settled since our start"
    elif membership.act_until() <= now:
        for member in sorted(membership.required()):
            word = _promise(engine, membership.peers.get(member.name), member)
            if word:
                yield f"{member.name} {word}"


def _promise(engine: Engine, peer: Peer | None, member: Member) -> str:
    """What is wrong with the promise of this member; "" for nothing."""
    if peer is None or peer.member != member or not peer.linked:
        return "is not linked"
    if not peer.promises(engine.me):
        return "does not hold us to be live"
    age_s = engine.world.now() - peer.contact
    if age_s >= engine.settings.contact_window_s:
        return f"has not answered for {age_s:.1f} s" if age_s < 1e6 else "has told what we have not read yet"
    return ""


def views(engine: Engine) -> list[str]:
    """Our view, and those that others in play have announced."""
    membership = engine.membership
    lines = [f"{engine.me.name}: {_view(membership.view)}"]
    for member in sorted(membership.in_play() - {engine.me}):
        peer = membership.peers.get(member.name)
        known = peer is not None and peer.member == member and peer.view is not None
        told = _view(peer.view) if peer is not None and known and peer.view is not None else "none announced so far"
        silent = "; silent, keeps its tasks for a grace" if member in membership.view.lingering else ""
        word = "" if silent else _promise(engine, peer, member)
        lines.append(f"{member.name}: {told}{silent}{f'; {word}' if word else ''}")
    return lines


def _view(view: View) -> str:
    names = ", ".join(sorted(member.name for member in view.members)) or "nobody: it has not settled"
    silent = ", ".join(sorted(member.name for member in view.lingering))
    return f"{view.number}, of {names}" + (f" (silent: {silent})" if silent else "")


def noted(engine: Engine, state: TaskState, records: Iterable[Record]) -> list[tuple[float, str]]:
    """Notes of this replica, while the task was open, on itself and on those that claimed it: at (unix), what."""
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
