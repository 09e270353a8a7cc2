"""The services that a handler gets in a dry run, which replays a task but must not write or send anything.

A dry run takes place on a follower, which is a read-only replica. It uses the follower's own services, with a fake for
each part that would write or wait for a claim. Most fakes below do nothing, or reply at once.

A part that is missed here fails safely. A follower's ledger refuses every write, and its gate never opens.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Coroutine, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Never

from actonce.core.limit_headers import LimitNotice
from actonce.core.world import HandlerRunner, HandlerWorld, nothing
from actonce.engine.engine import Engine
from actonce.engine.handler.services import ErasureRequests, HandlerServices, QuestionLog, Rates, Submissions, Turns
from actonce.features.effects.outbox import EffectLog, Plan
from actonce.features.quotas.api import LimitNotices
from actonce.features.quotas.pool import Pool
from actonce.features.steps.service import Steps
from actonce.features.streams.api import StreamWriter
from actonce.features.streams.buffer import EventQueue
from actonce.features.waits.questions import Question
from actonce.features.waits.service import OpenWait, Waits
from actonce.model.agent import Agent
from actonce.model.run import Gate, Run
from actonce.storage.step_log import StepLog, StepRecords
from actonce.tasks.deadline import AttemptDeadline
from actonce.tasks.readiness import Terms
from actonce.tasks.replication.barrier import Barrier
from actonce.tasks.values import Hold, Values, check_reads
from actonce_crdt import BlobRef, EffectState, Step


class _BatchingRunner:
    """A `HandlerRunner` that wakes the engine once in a turn of the handler loop.

    Otherwise the two threads pass the GIL back and forth for each record of each task.
    """

    def __init__(self, runner: HandlerRunner) -> None:
        self.loop = runner.loop
        self.start = runner.start
        self.plain = runner.plain
        self.from_thread = runner.from_thread
        self.keep = runner.keep
        self.post = runner.post
        self.engine_lazily = runner.engine_lazily
        self.engine_batched = runner.engine_batched
        self.after_handlers = runner.after_handlers
        self._runner = runner
        self._will_wake = False

    def engine(self, call: Callable[[], None]) -> None:
        self._runner.engine_lazily(call)
        if not self._will_wake:
            self._will_wake = True
            self._runner.post(self._wake)

    def _wake(self) -> None:
        self._will_wake = False
        self._runner.engine(nothing)


class _BatchingWorld:
    """A `HandlerWorld` with that runner."""

    def __init__(self, world: HandlerWorld) -> None:
        self.runner = _BatchingRunner(world.runner)
        self.rng = world.rng
        self.now = world.now
        self.wall = world.wall
        self.call_later = world.call_later


class _OpenBarrier(Barrier):
    """A `Barrier` that never makes a run wait for peers to read its records, since a dry run writes none."""

    def when_open(self, run: Run, reply: Callable[[], None]) -> None:
        reply()

    when_safe_nearby = when_all_read = when_open


class _FrozenSteps:
    """A `StepLog` with the records that each run began with, though the mesh may go on with its task."""

    def __init__(self, ledger: StepLog, runs: dict[str, Run]) -> None:
        self.name = ledger.name
        self.next_clock = 0  # it writes nothing
        self.durable_clock = 0
        self.task = ledger.task
        self.state = self
        self.effects: dict[str, EffectState] = {}
        self.ignored = ledger.state.ignored
        self._runs = runs

    def view_of(self, task: str) -> StepRecords:
        return self

    def steps_of(self, task: str) -> Sequence[Step]:
        return self._runs[task].steps if task in self._runs else ()

    def stamp(self) -> int:
        return 0

    def write(self, record: Step) -> int:
        return 0


class _Receipts:
    """An `EffectLog` with the outcomes that the outbox has. An effect without one is an operation without a record."""

    def __init__(self, outbox: EffectLog, on_new: Callable[[Run], None]) -> None:
        self.version_of = outbox.version_of
        self.has_receipt = outbox.has_receipt
        self.is_answered = outbox.is_answered
        self.resolution = outbox.resolution
        self.may_repeat = outbox.may_repeat
        self._outbox = outbox
        self._on_new = on_new

    def prepare(self, run: Run, key: str, sink: str, body: bytes, reply: Callable[[Plan], None]) -> None:
        if run.revoked or (self.is_answered(key) and self.resolution(key) != "resend"):
            self._outbox.prepare(run, key, sink, body, reply)
        else:
            self._on_new(run)

    def leaving(self, run: Run, key: str) -> None:
        pass

    refused = deferred = opened = leaving

    def reopen(self, run: Run, key: str, resolution: str) -> None:
        pass

    def blocked(self, run: Run, key: str, sink: str, body: bytes) -> None:
        pass

    def suspect(self, run: Run, key: str, sink: str, body: bytes, *, before: int) -> bool:
        return False

    def dismiss(self, run: Run, key: str, error: Step | None) -> None:
        pass

    def done(self, run: Run, key: str, receipt: bytes, settled: str | None, reply: Callable[[], None]) -> None:
        reply()

    def skipped(self, run: Run, key: str, reply: Callable[[], None]) -> None:
        reply()

    fence = skipped

    def given_up(self, run: Run, key: str, *, in_doubt: bool, reply: Callable[[], None]) -> None:
        reply()


class _NoSubmissions(Submissions):
    def check_begun(self, kind: str) -> None:
        pass

    def add(self, task: str, kind: str, payload: bytes, terms: Terms) -> int:
        return 0


class _NoRates(Rates):
    def lacks_key(self, run: Run, reply: Callable[[bool], None]) -> None:
        reply(False)

    def admit(self, run: Run, new_key: str, reply: Callable[[], None]) -> None:
        reply()


class _NoTurns(Turns):
    def lacks_terms(self, run: Run) -> bool:
        return False

    def enqueue(self, run: Run, terms: Terms, reply: Callable[[], None]) -> None:
        reply()

    def when_writable(self, run: Run, reply: Callable[[], None]) -> None:
        reply()

    def check_gather(self, run: Run, tasks: Iterable[str], reply: Callable[[], None]) -> None:
        reply()


class _NoStreams(StreamWriter):
    def append(self, run: Run, emitted: EventQueue) -> None:
        pass

    def step_retried(self, run: Run, label: str) -> None:
        pass


class _NoQuestions(QuestionLog):
    def record_question(self, run: Run, question: Question, is_announced: bool, wait: OpenWait) -> None:
        pass

    def record_passage(self, run: Run, number: int, packed: bytes) -> None:
        pass


class _NoErasures(ErasureRequests):
    def request(self, run: Run, within: str, reply: Callable[[], None]) -> None:
        reply()


class _NoCooling(LimitNotices):
    def record_notice(self, quota: str, scope: str, notice: LimitNotice) -> None:
        pass


class _Unlimited(Pool):
    """A quota's pool that always has permits, and counts none."""

    def take(self, amounts: tuple[int, ...], scope: str) -> bool:
        return True

    def give_back(self, amounts: tuple[int, ...]) -> None:
        pass

    def finish(self, amounts: tuple[int, ...], used: tuple[int, ...], *, answered: bool) -> None:
        pass


@dataclass(frozen=True, slots=True, kw_only=True)
class _Values(Values):
    """Loads blobs, and stores none."""

    async def store(
        self,
        packed: bytes,
        run: Run,
        deadline: AttemptDeadline | None = None,
        *,
        hold: Hold | None = None,
        is_step: bool = False,
    ) -> bytes:
        check_reads(run)
        return packed if len(packed) <= self.blobs.inline_bytes_max else BlobRef.of(packed).encode()


def dry_services(
    engine: Engine,
    agent: Agent,
    *,
    runs: dict[str, Run],
    before_new: Callable[[Run], Coroutine[object, Never, None]],
    on_new_effect: Callable[[Run], None],
) -> HandlerServices:
    """Build the services for the dry runs on a follower.

    Args:
        agent: has the handlers. The follower's own agent need not declare anything.
        runs: a live view of the dry runs, by task.
        before_new: awaited before a run performs an operation that has no record: see `StepServices`.
        on_new_effect: called on the engine with a run that has come to an effect without an outcome, and now waits.
    """
    assert engine.ledger.read_only, "only a follower makes dry runs"
    real = engine.services
    world = _BatchingWorld(engine.world)
    barrier = _OpenBarrier()
    ledger = _FrozenSteps(engine.ledger, runs)
    receipts = _Receipts(engine.outbox, on_new_effect)
    pools = {name: _Unlimited(spec, 0.0, world.now, nothing) for name, spec in agent.quotas.items()}
    gate = Gate(engine.world.now)  # always open, and separate from the follower's own gate
    gate.until = math.inf
    values = _Values(world=world, blobs=engine.blobs, gate=gate, executor=engine.executor, quorums=engine.quorums)
    steps = Steps(ledger=ledger, membership=engine.membership, barrier=barrier, tell_operator=nothing)
    waits = Waits(
        world=engine.world,
        settings=engine.settings,
        ledger=engine.ledger,
        gate=gate,
        barrier=barrier,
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
        inbox=_NoSubmissions(),
        streams=_NoStreams(),
        chats=_NoQuestions(),
        conversations=_NoTurns(),
        rates=_NoRates(),
        erasures=_NoErasures(),
        for_steps=replace(
            real.for_steps, world=world, gate=gate, barrier=barrier, steps=steps, values=values, before_new=before_new
        ),
        for_effects=replace(real.for_effects, world=world, outbox=receipts, values=values),
        for_waits=replace(real.for_waits, world=world, waits=waits),
        for_quotas=replace(real.for_quotas, pools=pools, cooling=_NoCooling()),
    )
