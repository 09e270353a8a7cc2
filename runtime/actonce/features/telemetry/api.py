"""The handler side of telemetry: context managers that count, time and trace an attempt, a step or a post.

A span holds names, ids and the type of an error. It never holds a value or an error's message, which may quote one.
"""

from __future__ import annotations

from typing import Self

from actonce.core.errors import ConfigError, GateClosed, KeyReused, StepsChanged
from actonce.core.logs import LogScope, log_scope
from actonce.core.trace_context import Attributes, Span, TraceContext, current_trace_context, inherited
from actonce.features.telemetry.meters import OutcomeLabel
from actonce.features.telemetry.service import Telemetry
from actonce.model.run import Run
from actonce.tasks.finished import Finished

BUILT_IN = "ctx."
"""Begins the names of the steps behind waits and `ctx.now`. They get spans, but would distort the step metrics."""
UNKNOWN_ERROR = "_OTHER"
"""OpenTelemetry's `error.type` for an error without a known type."""
TIMED = frozenset({OutcomeLabel.OK, OutcomeLabel.FAILED, OutcomeLabel.POSTED, OutcomeLabel.SKIPPED})
"""The outcomes whose durations are observed."""


class _Operation:
    __slots__ = ("_began_at", "_run", "_span", "_telemetry")

    def __init__(self, telemetry: Telemetry, run: Run) -> None:
        self._telemetry = telemetry
        self._run = run
        self._span: Span | None = None
        self._began_at = telemetry.now()

    def _begin_span(self, name: str, attributes: Attributes, *, is_nested: bool = True) -> None:
        run = self._run
        assert run.tracer is not None
        assert run.trace is not None
        attributes = {**self._telemetry.describe(run.task, run.spec.kind), **attributes}
        self._span = run.tracer.begin(name, attributes, parent=run.trace, is_nested=is_nested)

    def _end_span(self, outcome: OutcomeLabel, attributes: Attributes, error_type: str) -> None:
        assert self._span is not None
        self._span.end({"actonce.outcome": outcome.value, **attributes}, error_type=error_type)

    def _elapsed_s(self) -> float:
        return self._telemetry.now() - self._began_at

    def _is_interrupted(self, error: BaseException | None) -> bool:
        return error is not None and (isinstance(error, GateClosed) or not isinstance(error, Exception))


class ObservedAttempt(_Operation):
    """One run of a handler. Enter it in the run's own asyncio task, whose context variables it sets for good."""

    __slots__ = ("finished",)

    def __enter__(self) -> Self:
        run = self._run
        self.finished: Finished | None = None
        log_scope.set(LogScope(replica=self._telemetry.replica, task=run.task, attempt=run.attempt))
        run.tracer = self._telemetry.tracer_for(run.spec.kind)
        if run.tracer is not None:
            run.trace = run.trace or self._telemetry.root_of(run, run.tracer)
            self._begin_span(f"attempt {run.spec.kind}", self._attributes(), is_nested=False)
        if self._span is not None:
            run.trace = self._span.context
        inherited.set(run.trace)
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if isinstance(error, GeneratorExit):  # the coroutine is being collected, in any thread and context
            return
        meters = self._telemetry.meters
        label = meters.kind_label(self._run.spec.kind)
        outcome = self._outcome()
        meters.attempts.add(label, outcome)
        if outcome in TIMED:
            meters.attempt_duration.observe(label, self._elapsed_s())
        if self._span is not None:
            self._end_span(outcome, {}, self._error_type() if outcome is OutcomeLabel.FAILED else "")

    def _attributes(self) -> Attributes:
        """With those of OpenTelemetry's conventions, in which a task is a message and its kind a queue."""
        run = self._run
        return {
            "actonce.attempt": run.attempt,
            "actonce.epoch": run.epoch,
            "messaging.system": "actonce",
            "messaging.operation.type": "process",
            "messaging.operation.name": "attempt",
            "messaging.destination.name": run.spec.kind,
            "messaging.message.id": run.task,
        }

    def _outcome(self) -> OutcomeLabel:
        if self._run.unloaded:
            return OutcomeLabel.SUSPENDED
        if self._run.revoked or self.finished is None or self.finished.again:
            return OutcomeLabel.INTERRUPTED
        return OutcomeLabel.FAILED if self.finished.result is None else OutcomeLabel.OK

    def _error_type(self) -> str:
        assert self.finished is not None
        name, colon, _ = self.finished.error.partition(": ")
        return name if colon and name.isidentifier() else UNKNOWN_ERROR


class ObservedStep(_Operation):
    """One call of `ctx.step`, with all its retries."""

    __slots__ = ("_is_new", "_name")

    def __init__(self, telemetry: Telemetry, run: Run, name: str) -> None:
        super().__init__(telemetry, run)
        self._name = name
        self._is_new = False

    def __enter__(self) -> Self:
        if self._run.tracer is not None:
            name = self._name if self._name.startswith(BUILT_IN) else f"step {self._name}"
            self._begin_span(name, {"actonce.step": self._name})
        return self

    def mark_new(self) -> None:
        """Nothing is recorded for the step, so its function runs."""
        self._is_new = True

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if isinstance(error, GeneratorExit):
            return
        outcome = self._outcome(error)
        if not self._name.startswith(BUILT_IN):
            meters = self._telemetry.meters
            label = meters.kind_label(self._run.spec.kind)
            meters.steps.add(label, outcome)
            if outcome in TIMED:
                meters.step_duration.observe(label, self._elapsed_s())
        if self._span is not None:
            error_type = type(error).__name__ if outcome is OutcomeLabel.FAILED else ""
            shown = OutcomeLabel.SUSPENDED if outcome is OutcomeLabel.INTERRUPTED and self._run.unloaded else outcome
            self._end_span(shown, {"actonce.replayed": outcome is OutcomeLabel.REPLAYED}, error_type)

    def _outcome(self, error: BaseException | None) -> OutcomeLabel:
        if self._is_interrupted(error):
            return OutcomeLabel.INTERRUPTED
        if not self._is_new and not isinstance(error, StepsChanged | KeyReused | ConfigError):
            return OutcomeLabel.REPLAYED
        return OutcomeLabel.OK if error is None else OutcomeLabel.FAILED


class ObservedPost(_Operation):
    """One call of `ctx.post` or `ctx.effect`, with all its tries."""

    __slots__ = ("_error_type", "_errors", "_key", "_label", "_outcome", "_sink", "_was_in_doubt")

    def __init__(self, telemetry: Telemetry, run: Run, *, sink: str, key: str) -> None:
        super().__init__(telemetry, run)
        self._sink = sink
        self._key = key
        self._label = telemetry.meters.sink_label(sink)
        self._outcome: OutcomeLabel | None = None
        self._error_type = ""
        self._errors = 0
        self._was_in_doubt = False

    def __enter__(self) -> Self:
        if self._run.tracer is not None:
            self._begin_span(f"post {self._sink}", {"actonce.sink": self._sink, "actonce.effect": self._key})
        return self

    def mark_in_doubt(self) -> None:
        """Somebody may have sent it already."""
        if not self._was_in_doubt:
            self._was_in_doubt = True
            self._telemetry.meters.doubts.add(self._label)

    def count_error(self) -> None:
        """The sink refused a try, or left it unconfirmed."""
        self._errors += 1
        self._telemetry.meters.post_errors.add(self._label)

    def decide(self, outcome: OutcomeLabel, error: BaseException | None = None) -> None:
        """Fix the outcome when it goes to the engine, which records it even if the handler is cancelled next."""
        self._outcome = outcome
        self._error_type = type(error).__name__ if error is not None else ""

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if isinstance(error, GeneratorExit):
            return
        if self._outcome is None and error is not None and not self._is_interrupted(error):
            self.decide(OutcomeLabel.FAILED, error)
        unsent = OutcomeLabel.RESOLVED if self._was_in_doubt else OutcomeLabel.REPLAYED
        outcome = self._outcome or (unsent if error is None else OutcomeLabel.INTERRUPTED)
        meters = self._telemetry.meters
        meters.posts.add(self._label, outcome)
        if outcome in TIMED:
            meters.post_duration.observe(self._label, self._elapsed_s())
        if self._span is not None:
            attributes = {
                "actonce.replayed": outcome is OutcomeLabel.REPLAYED,
                "actonce.in_doubt": self._was_in_doubt,
                "actonce.failed_tries": self._errors,
            }
            self._end_span(outcome, attributes, outcome.value if outcome is OutcomeLabel.SKIPPED else self._error_type)


def context_for_child(run: Run) -> TraceContext | None:
    """The context of a task that this run spawns here."""
    current = current_trace_context() if run.tracer is not None else None
    return current or run.trace
