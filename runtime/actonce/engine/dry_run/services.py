"""The services of a dry run: those of a follower, with a stand-in for each part that would write or wait for a claim.

A part that is missed here fails safely. A follower's ledger refuses every write, and its gate never opens.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass, replace
from types import SimpleNamespace
from typing import Any

from actonce.core.world import World, nothing
from actonce.engine.engine import Engine
from actonce.engine.services import HandlerServices
from actonce.features.effects.outbox import Outbox, Plan
from actonce.features.steps.service import Steps
from actonce.features.waits.service import Waits
from actonce.model.agent import Agent
from actonce.model.quotas import QuotaSpec
from actonce.model.run import Gate, Run
from actonce.tasks.deadline import AttemptDeadline
from actonce.tasks.values import Hold, Values, check_reads
from actonce_crdt import BlobRef, Step


class _Ignoring:
    """Every method that a subclass does not define does nothing."""

    def __getattr__(self, name: str) -> Any:
        return lambda *arguments, **options: None


class _Immediate:
    """Stands in for the barrier and for `Conversations`: each method replies at once."""

    def __getattr__(self, name: str) -> Any:
        return lambda *arguments: arguments[-1]()


class _BatchingWorld:
    """A world, and its own runner, that wakes the engine once in a turn of the handler loop.

    Otherwise the two threads pass the GIL back and forth for each record of each task.
    """

    def __init__(self, world: World) -> None:
        self.runner = self
        self._world = world
        self._will_wake = False

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._world if hasattr(self._world, name) else self._world.runner, name)
        setattr(self, name, found)
        return found

    def engine(self, call: Callable[[], None]) -> None:
        self._world.runner.engine_lazily(call)
        if not self._will_wake:
            self._will_wake = True
            self._world.runner.post(self._wake)

    def _wake(self) -> None:
        self._will_wake = False
        self._world.runner.engine(nothing)


class _Ledger(_Ignoring):
    """For `Steps`: the records of the runs as they were when each began, though the mesh may go on with their tasks."""

    def __init__(self, name: str, runs: dict[str, Run]) -> None:
        self.name = name
        self.state = self
        self._runs = runs

    def view_of(self, task: str) -> _Ledger:
        return self

    def steps_of(self, task: str) -> Sequence[Step]:
        return self._runs[task].steps if task in self._runs else ()

    def stamp(self) -> int:
        return 0


class _Receipts(_Ignoring):
    """For effects: the outcomes that the outbox has. One without an outcome is an operation without a record."""

    def __init__(self, outbox: Outbox, on_new: Callable[[Run], None]) -> None:
        self.resolution = outbox.resolution
        self._outbox = outbox
        self._on_new = on_new

    def prepare(self, run: Run, key: str, sink: str, body: bytes, reply: Callable[[Plan], None]) -> None:
        if run.revoked or (self._outbox.is_answered(key) and self.resolution(key) != "resend"):
            self._outbox.prepare(run, key, sink, body, reply)
        else:
            self._on_new(run)


class _Unlimited(_Ignoring):
    """A quota's pool that always has permits, and counts none."""

    def __init__(self, spec: QuotaSpec) -> None:
        self.spec = spec

    def take(self, amounts: tuple[int, ...], scope: str) -> bool:
        return True


@dataclass(frozen=True, slots=True, kw_only=True)
class _Values(Values):
    """Loads blobs, and stores none."""

    async def store(
        self, packed: bytes, run: Run, deadline: AttemptDeadline | None = None, *, hold: Hold | None = None
    ) -> bytes:
        check_reads(run)
        return packed if len(packed) <= self.blobs.inline_bytes_max else BlobRef.of(packed).encode()


def dry_services(
    engine: Engine,
    agent: Agent,
    *,
    runs: dict[str, Run],
    before_new: Callable[[Run], Coroutine[Any, Any, None]],
    on_new_effect: Callable[[Run], None],
) -> HandlerServices:
    """
    Args:
        agent: has the handlers. The follower's own agent need not declare anything.
        runs: a live view of the dry runs, by task.
        before_new: as in `StepServices`.
        on_new_effect: called on the engine with a run that has come to an effect without an outcome, and now waits.
    """
    assert engine.ledger.read_only, "only a follower makes dry runs"
    real = engine.services
    world: Any = _BatchingWorld(engine.world)
    ignoring: Any = _Ignoring()
    immediate: Any = _Immediate()
    ledger: Any = _Ledger(engine.me.name, runs)
    receipts: Any = _Receipts(engine.outbox, on_new_effect)
    quotas: Any = SimpleNamespace(
        pools={name: _Unlimited(spec) for name, spec in agent.quotas.items()}, cooling=ignoring
    )
    erasures: Any = SimpleNamespace(request=lambda run, reply: reply())
    gate = Gate(engine.world.now)
    gate.until = math.inf
    values = _Values(world=world, blobs=engine.blobs, gate=gate, executor=engine.executor)
    steps = Steps(ledger=ledger, membership=engine.membership, barrier=immediate, note=nothing)
    waits = Waits(
        world=engine.world,
        settings=engine.settings,
        ledger=engine.ledger,
        gate=gate,
        barrier=immediate,
        executor=engine.executor,
        controls=engine.controls,
        sleepers=engine.claims.sleepers,
        steps=steps,
        holds=engine.waits.holds,
    )
    return replace(
        real,
        world=world,
        agent=agent,
        steps=steps,
        values=values,
        inbox=ignoring,
        streams=ignoring,
        chats=ignoring,
        conversations=immediate,
        erasures=erasures,
        quotas=quotas,
        for_steps=replace(
            real.for_steps, world=world, gate=gate, barrier=immediate, steps=steps, values=values, before_new=before_new
        ),
        for_effects=replace(real.for_effects, world=world, outbox=receipts, stalls=ignoring, values=values),
        for_waits=replace(real.for_waits, world=world, waits=waits),
        for_quotas=replace(real.for_quotas, quotas=quotas),
    )
