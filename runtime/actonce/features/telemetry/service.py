"""The engine side of telemetry: counts the tasks that this replica accepts, starts and ends, and finds their traces.

Every replica must put a task into the same trace. A task whose submitter had a trace context has a `Trace` entry. Any
other gets ids that derive from its own id, which costs no entry and holds even if every replica submits it. Whoever
writes the outcome of such a task records its root span.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from hashlib import blake2b

from actonce.core.events import Port
from actonce.core.trace_context import SAMPLED, Attributes, TraceContext, Tracer, parse_trace_context
from actonce.core.world import World
from actonce.features.telemetry.meters import Meters
from actonce.model.agent import Agent
from actonce.model.run import Run
from actonce.model.sources import POLLER
from actonce.storage.ledger import Ledger
from actonce_crdt import Claim, Done, Record, Task, TaskState, stamp_wall_s


class Telemetry:
    """The meters of one replica, and its tracer."""

    def __init__(self, *, world: World, agent: Agent, ledger: Ledger) -> None:
        self._world = world
        self._agent = agent.name
        self._ledger = ledger
        self.replica = ledger.name
        self.now = world.now
        self.meters = Meters(kinds=agent.tasks, sinks=agent.sinks)
        self.find_tracer: Port[Callable[[], Tracer | None]] = Port()
        """Asked for every attempt, since a program may set up tracing at any time. The simulator registers none."""

    def entry_written(self, record: Record) -> None:
        """This replica has written an entry."""
        if type(record) is Task:
            self.meters.submitted.add(self.meters.kind_label(record.kind))
        elif type(record) is Done and record.how != "dropped":
            self._task_finished(record)

    def taking_over(self, task: str, claim: Claim) -> None:
        """This replica claims a task that another process left unfinished."""
        self.meters.takeovers.add(self.meters.kind_label(self._kind_of(task)))

    def run_starting(self, run: Run) -> None:
        """The handler of this run is about to be launched."""
        state = self._ledger.task(run.task)
        if state.trace is not None:
            run.trace = parse_trace_context(state.trace.traceparent, state.trace.tracestate)
        if state.task is not None and self._is_first_start(run, state):
            self.meters.start_delay.observe(run.spec.kind, self._world.wall() - due_since_s(self._ledger, state))

    def _is_first_start(self, run: Run, state: TaskState) -> bool:
        if run.attempt > 1 or state.waiting is not None or state.passed is not None:
            return False
        return not self._ledger.state.steps_of(run.task) and not self._ledger.state.effects_of(run.task)

    def _kind_of(self, task: str) -> str:
        submission = self._ledger.task(task).task
        return submission.kind if submission is not None else task.partition("/")[0]

    def _task_finished(self, done: Done) -> None:
        kind = self._kind_of(done.key)
        outcome = "set aside" if done.how == "aside" else done.how or ("done" if done.ok else "failed")
        self.meters.finished.add(self.meters.kind_label(kind), outcome)
        tracer = self.tracer_for(kind)
        if tracer is None or done.how == "skipped":
            return
        state = self._ledger.task(done.key)
        if state.task is not None and state.trace is None and state.reopen is None:
            record = partial(
                tracer.record_root,
                f"task {kind}",
                {**self.describe(done.key, kind), "actonce.outcome": outcome},
                context=self._derived_context(done.key),
                start_s=stamp_wall_s(state.task.stamp),
                error_type="" if done.ok or done.how in ("cancelled", "interrupted", "merged") else outcome,
            )
            self._world.runner.post(record)

    def tracer_for(self, kind: str) -> Tracer | None:
        """The tracer, if tracing is on. A polled source has none, because its one attempt never ends. Any thread."""
        find = self.find_tracer.provider
        return None if find is None or kind.startswith(POLLER) else find()

    def describe(self, task: str, kind: str) -> Attributes:
        """The attributes of all spans of a task. Any thread."""
        return {
            "actonce.agent": self._agent,
            "actonce.replica": self.replica,
            "actonce.task": task,
            "actonce.kind": kind,
            "gen_ai.agent.name": self._agent,
        }

    def root_of(self, run: Run, tracer: Tracer) -> TraceContext:
        """The context of the root span of a task that was submitted without one. Any thread."""
        context = self._derived_context(run.task)
        is_sampled = tracer.is_sampled(f"task {run.spec.kind}", context.trace_id)
        return replace(context, flags=SAMPLED if is_sampled else 0)

    def _derived_context(self, task: str) -> TraceContext:
        founding = self._ledger.state.version_entry  # tells apart two meshes of one agent that use the same keys
        name = f"{self._agent}\0{founding.stamp if founding is not None else 0}\0{task}"
        digest = blake2b(name.encode(), digest_size=24).digest()
        return TraceContext(trace_id=int.from_bytes(digest[:16]) or 1, span_id=int.from_bytes(digest[16:]) or 1)


def due_since_s(ledger: Ledger, state: TaskState) -> float:
    """The unix time since which a submitted task that nothing holds back has waited for a worker slot."""
    task = state.task
    assert task is not None
    stamp = task.stamp if state.reopen is None else max(task.stamp, state.reopen.stamp)
    for earlier in task.after:
        if (done := ledger.task(earlier).done) is not None:
            stamp = max(stamp, done.stamp)
    return max(stamp_wall_s(stamp), task.not_before_ms / 1000)
