"""The engine side of steps: which recorded results a run may use, and when a result counts as recorded.

A step is *finished* when `ctx.step` returns. Its result is then on disk here and read by every member in play, like an
effect's intent, so the next owner has it whichever other replicas die. Inherited results are awaited in the same way,
once, before use, because so far only this replica may have read them.

A step starts only while the claim wins and contact is fresh, since it may be a paid call. A superseded run records
nothing. Steps of a side that lost a long partition are not used: see `actonce_crdt.step`.

Not promised: that a step's function runs only once. It runs again if its replica dies before the step is finished.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from hashlib import blake2b

from actonce.core.errors import GateClosed
from actonce.mesh.membership import Membership
from actonce.model.run import Run
from actonce.storage.ledger import Ledger
from actonce.tasks.barrier import ReplicationBarrier
from actonce_crdt import NO_BASE, ClaimId, Step, lineage, step_key

NOTHING_BEFORE = ""
BESIDE = "beside"
"""The predecessor fingerprint of unordered steps."""


@dataclass(frozen=True, slots=True)
class Known:
    """Plan: the step ran before, with this result."""

    result: bytes


@dataclass(frozen=True, slots=True)
class Begin:
    """Plan: run the step now."""


@dataclass(frozen=True, slots=True)
class Changed:
    """Plan: the recorded steps do not match the current handler; `why` explains the mismatch."""

    why: str


Plan = Known | Begin | Changed


@dataclass(slots=True)
class _Memory:
    """One run's view of its task's recorded steps."""

    run: Run
    steps: dict[str, Step]
    base: ClaimId
    base_number: int
    number: int
    """Of the last step recorded under this claim."""
    is_read: bool
    """All that it inherits is known to every member in play."""
    asked: set[str] = field(default_factory=set)


class Steps:
    """Steps of the runs of this replica."""

    def __init__(self, ledger: Ledger, membership: Membership, barrier: ReplicationBarrier) -> None:
        self._ledger = ledger
        self._membership = membership
        self._barrier = barrier
        self._memories: dict[str, _Memory] = {}

    def begin(self, run: Run, name: str, before: str, reply: Callable[[Plan], None]) -> None:
        """What to do about the step `name`, which follows steps with the fingerprint `before`.

        Raises:
            GateClosed: the run is over, or another replica has the task.
        """
        if run.revoked:  # what outlived its handler (a thread, a task of its own) must not take the next run's place
            raise GateClosed(f"task {run.task!r} was taken over: step {name!r} does not begin")
        memory = self._memories.get(run.task)
        if memory is None or memory.run is not run:
            memory = self._memories[run.task] = self._load(run)
        if memory.is_read:
            self._decide(run, memory, name, before, reply)
        else:
            known = memory

            def read() -> None:
                known.is_read = True
                self._decide(run, known, name, before, reply)

            self._barrier.when_all_read(run, read)

    def _decide(self, run: Run, memory: _Memory, name: str, before: str, reply: Callable[[Plan], None]) -> None:
        step = memory.steps.get(name)
        why = None if run.spec.on_changed == "keep" else changed(memory.steps, memory.asked, name, before)
        memory.asked.add(name)
        if why is not None:
            reply(Changed(why))
        elif step is not None:
            reply(Known(step.result))
        else:
            self._barrier.when_open(run, lambda: reply(Begin()))

    def finish(self, run: Run, name: str, before: str, result: bytes, reply: Callable[[], None]) -> None:
        """Remember that the step returned `result`; `reply` comes when it is finished, or the run was revoked.

        Raises:
            GateClosed: the run is over, or another replica has the task.
        """
        memory = self._memories.get(run.task)
        if run.revoked or memory is None or memory.run is not run:
            raise GateClosed(f"task {run.task!r} was taken over: step {name!r} is not remembered")
        memory.steps[name] = self._record(memory, name, before, result)
        self._barrier.when_safe(run, reply)

    def start_over(self, run: Run) -> None:
        """Void all that is remembered: the next attempt runs every step."""
        memory = self._memories.get(run.task)
        if memory is not None and memory.run is run:
            del self._memories[run.task]
            if not run.revoked:
                self._record(memory, "", NOTHING_BEFORE, b"")

    def forget(self, run: Run) -> None:
        """The run has ended."""
        memory = self._memories.get(run.task)
        if memory is not None and memory.run is run:
            del self._memories[run.task]

    def _load(self, run: Run) -> _Memory:
        mine = (run.epoch, self._membership.me.name)
        every = self._ledger.state.steps_of(run.task)
        own = [step for step in every if (step.epoch, step.author) == mine]
        steps = lineage(every, mine)
        base = NO_BASE
        base_number = 0
        if own:
            first = min(own, key=lambda step: step.number)
            base = (first.base_epoch, first.base_author)
            base_number = first.base_number
        elif steps:
            base = (steps[-1].epoch, steps[-1].author)
            base_number = steps[-1].number
        number = max((step.number for step in own), default=0)
        return _Memory(run, {step.name: step for step in steps}, base, base_number, number, is_read=not steps)

    def _record(self, memory: _Memory, name: str, before: str, result: bytes) -> Step:
        run = memory.run
        me = self._membership.me.name
        memory.number += 1
        step = Step(
            step_key(run.task, (run.epoch, me), memory.number),
            self._ledger.stamp(),
            me,
            run.task,
            run.epoch,
            memory.number,
            *memory.base,
            memory.base_number,
            name,
            before,
            result,
        )
        self._ledger.write(step)
        return step


def fingerprint(before: str, name: object) -> str:
    """Of a sequence of names, from that of all but the last."""
    return blake2b(f"{before}\0{name!a}".encode(), digest_size=8).hexdigest()


def changed(steps: Mapping[str, Step], asked: set[str], name: str, before: str) -> str | None:
    """Why the step `name` does not fit what is remembered; None when it does.

    It fits if it is remembered with the same steps before it; or if it is not remembered, and no other step is that
    stood in its place and has not come yet.
    """
    step = steps.get(name)
    if step is not None:
        if step.before == before:
            return None
        return f"step {name!r} was remembered after other steps than those that come before it now"
    for other in steps.values():
        if other.before == before and other.name not in asked:
            return f"step {name!r} comes now where step {other.name!r} was remembered"
    return None
