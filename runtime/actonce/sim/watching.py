"""Hooks that record a process's steps, control commands and rare branches in the history."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence

from actonce.engine.engine import Engine
from actonce.features.effects.resends import is_resend
from actonce.mesh.catch_up import Settled
from actonce.mesh.wire.messages import Append, Edit, GuardedAppend, Push, QuietAppend, decode
from actonce.model.run import Run
from actonce.model.writes import Write
from actonce.sim.history import History
from actonce.sim.world import SimWorld
from actonce.storage.proposals import due_proposals
from actonce.tasks.finished import Finished
from actonce_crdt import Done, Proposal, Record, TaskState, is_erased, unpack_value
from actonce_crdt.appends import lengthen

NOTED = {
    "takeovers": "takes ",
    "suspicions": "is silent",
    "given up": "stayed silent",
    "replicas excluded": "is excluded",
    "certain deaths": "is gone",
    "settled alone": Settled.ALONE.value,
    "settled by reunion": Settled.REUNION.value,
    "settled with a peer": Settled.PEER.value,
}
"""Rare branches, by words of the notes that the engine makes of them."""


def steps(history: History, world: SimWorld) -> Callable[[str, Run, str], None]:
    """For `StepServices.watch`: the steps of this process."""

    def watch(what: str, run: Run, label: str) -> None:
        if not world.dead:
            history.add(what, world.process.pid, world.name, run.task, run.epoch, label)

    return watch


def facts(history: History, world: SimWorld, engine: Engine) -> None:
    """Record when the process reads cancellations, emergency stops and outcomes."""
    cancels(history, world, engine)
    halts(history, world, engine)
    outcomes(history, world, engine)
    commits(history, engine)


def unrecorded_permits(before: Engine | None, engine: Engine) -> Iterator[str]:
    """Find permits that a process could use but that its successor on the same journal does not count as open.

    Such permits were handed out before their reservation was on disk.
    """
    for key, resource_state in engine.quotas.resource_states.items():
        old = before.quotas.resource_states.get(key) if before is not None else None
        if old is None or old.account.holder != resource_state.account.holder or old.pool.closed:
            continue  # who leaves gives away what the pool had, and what comes later is not used any more
        same = not resource_state.account.resource.calendar or old.permits.period == resource_state.account.period
        usable = min(old.permits.total, max(0, resource_state.account.held))
        if same and usable > resource_state.account.open:
            name = engine.me.name
            opened = resource_state.account.open
            yield f"{key}: {name} could use {usable} rights; after a crash it takes {opened} for open"


def cancels(history: History, world: SimWorld, engine: Engine) -> None:
    """Record when the process reads that a task is cancelled, at whichever replica."""
    changed = engine.claims.changed

    def looked(keys: Iterable[str]) -> None:
        keys = list(keys)
        changed(keys)
        for key in keys:
            state = engine.ledger.tasks.resident.get(key)
            if state is not None and state.cancel is not None and not (state.done is not None and state.done.ok):
                history.add("cancel read", world.process.pid, world.name, key)

    engine.claims.changed = looked  # type: ignore[method-assign]


def damage(history: History, failures: list[str], name: str, *, lossy: bool, replaced: bool) -> None:
    """A process started on a damaged disk: if something durable was lost, it says so and goes on with a new journal; if
    not, it goes on with the old one."""
    history.sometimes["damages lossy" if lossy else "damages harmless"] += 1
    if lossy and not replaced:
        failures.append(f"{name}: durable rows of its journal are lost, and it goes on as if nothing had happened")
    if replaced and not lossy:
        failures.append(f"{name}: says that its journal is damaged, but nothing durable is lost")


def halts(history: History, world: SimWorld, engine: Engine) -> None:
    """When a process has read an emergency stop, and when that one is in force no more."""
    refresh = engine.control.changed
    known = set[str]()

    def changed() -> None:
        refresh()
        controls = engine.ledger.state.controls
        now = {key for key in controls if any(one.mode == "halt" for one in controls[key].in_force)}
        for key in sorted(now ^ known):
            history.add("halt read" if key in now else "halt over", world.process.pid, world.name, key)
        known.clear()
        known.update(now)

    engine.control.changed = changed  # type: ignore[method-assign]


def outcomes(history: History, world: SimWorld, engine: Engine) -> None:
    """When, where and in which process the outcome of a task was first known; late ones have none."""
    changed = engine.inbox.changed

    def looked(keys: list[str]) -> None:
        changed(keys)
        for key in keys:
            state = engine.ledger.tasks.resident.get(key)
            if state is not None and state.done is not None and key not in engine.ledger.state.late:
                history.outcomes.setdefault(key, (world.loop.time(), world.name, world.process.pid))
                if state.done.author != world.name:
                    history.shared.setdefault(key, world.loop.time())

    engine.inbox.changed = looked  # type: ignore[method-assign]


def commits(history: History, engine: Engine) -> None:
    """Record the memory writes that go with each outcome of this process."""
    ledger = engine.ledger
    write = engine.memory.write
    pending: dict[str, Sequence[Write]] = {}

    def watched(writes: Sequence[Write], task: str) -> int:
        clock = write(writes, task)
        if writes and task:
            pending[task] = tuple(writes)
        else:
            history.uncorrected.update(one.name for one in writes)
        return clock

    def changed(keys: list[str]) -> None:
        for task in pending.keys() & keys:
            for (client, _), record in ledger.state.entries_of_task(task).items():
                if client == ledger.client_id and isinstance(record, Done) and record.ok and task in pending:
                    history.commits[record] = pending.pop(task)

    def proposed(record: Record) -> None:
        if isinstance(record, Proposal) and record.task in pending:  # another replica may publish it
            for staged in due_proposals(ledger.state, record.task):
                if staged.outcome is not None and record in staged.parts:
                    history.commits[staged.outcome] = pending.pop(record.task)

    def failing(done: Done, how: Finished) -> None:
        history.uncorrected.update(kept.name for kept in pending.pop(done.key, ()))

    engine.executor.failing.subscribe(failing)
    engine.commands.cancelling.subscribe(lambda done: failing(done, Finished(None)))
    ledger.written.subscribe(proposed)
    engine.memory.write = watched  # type: ignore[method-assign]
    ledger.changed.subscribe(changed)


def count(history: History, engine: Engine) -> None:
    """Add up the rare branches that a process went through."""
    sometimes = history.sometimes
    for name, times in engine.gossip.counts.items():
        if name in ("gaps", "overflows", "refused", "asks", "state_transfers_resumed"):
            sometimes[name] += times
    if engine.ledger.archive.head.number:
        sometimes["archive catch-ups"] += engine.archive_sync.counts["updates_held"]
        sometimes["archive rows fetched"] += engine.archive_sync.counts["rows_fetched"]
    for resource_state in engine.quotas.resource_states.values():
        sometimes["transfers"] += resource_state.account.transfers
    if engine.quotas.resource_states:
        sometimes["quota waits"] += len(engine.quotas.waits)
    for _, text in engine.notes:
        for name, words in NOTED.items():
            sometimes[name] += words in text


def endings(history: History, states: Iterable[TaskState]) -> tuple[dict[str, str], list[str]]:
    """Count by kind the tasks that failed for good. Returns the first error of each such kind, and the kinds of which a
    handler ended well. No handler ran for a turn that `ctx.next_message` took, or for an operator's resend."""
    errors = dict[str, str]()
    worked = set[str]()
    handled = {event.facts[:3] for event in history.of("begin") if not is_resend(str(event.facts[1]))}
    for state in states:
        if state.task is None or state.done is None or state.cancel is not None or state.done.how == "merged":
            continue
        if is_erased(state):  # only a turn that ends well erases
            worked.add(state.task.kind)
        elif not state.done.ok:
            history.sometimes[f"failed {state.task.kind}"] += 1
            errors.setdefault(state.task.kind, str(unpack_value(state.done.result)))
        elif not state.done.how and (state.done.author, state.task.key, state.done.epoch) in handled:
            worked.add(state.task.kind)
    return errors, sorted(worked)


def update_in(frame: bytes, author: int) -> bytes:
    """The update in a frame of this author; nothing if it carries none."""
    match decode(frame):
        case Push(update) | Edit(update, _):
            return update
        case Append(append) | GuardedAppend(append, _) | QuietAppend(append):
            return lengthen(append, author)
        case _:
            return b""


def first_client(update: bytes) -> int:
    """Client id of the first block of an update: the only one, in what a replica pushes of its own."""
    client = shift = 0
    at = 2 if update[1] < 128 else 3  # after the number of clients and of its blocks
    while True:
        client |= (update[at] & 127) << shift
        if update[at] < 128:
            return client
        at = at + 1
        shift = shift + 7
