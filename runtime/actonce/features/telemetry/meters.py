"""The counters and histograms of one process. Any thread may update or read them.

Label values come only from the agent's declarations and from enums, so the number of series is fixed. Each exists from
the start, because Prometheus cannot see an increase in a series that is born with its first event. The exception
is the names of models, which nothing declares. Their number is limited.
"""

from __future__ import annotations

import threading  # noqa: TID251 - a lock, because any thread may update a meter
from bisect import bisect_left
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum
from itertools import product

BUCKETS_S = (0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0, 900.0, 3600.0)
OTHER_KIND = "(other)"
"""Stands for the kinds that this replica does not declare."""
FUNCTION_SINK = "(function)"
"""Stands for all calls of `ctx.effect`, whose names are not declared."""
MODELS_MAX = 50
OTHER_MODEL = "(other)"
"""Stands for the models after the first `MODELS_MAX`. A program may take a model's name from its users."""
UNNAMED_MODEL = "(unnamed)"


class OutcomeLabel(StrEnum):
    """How an attempt, a step or a post ended."""

    OK = "ok"
    FAILED = "failed"
    REPLAYED = "replayed"
    """An earlier attempt had recorded its end."""
    SUSPENDED = "suspended"
    """The handler was unloaded during a wait."""
    INTERRUPTED = "interrupted"
    """By a takeover, a cancellation, a control command or a shutdown."""
    POSTED = "posted"
    SKIPPED = "skipped"
    """It was in doubt, and the policy gave it up."""
    RESOLVED = "resolved"
    """It was in doubt, and an operator or its first sender said what became of it."""


class SpareReason(StrEnum):
    """Why the first model of the agent loop has left an answer to a spare."""

    SILENT = "silent"
    BROKE_OFF = "broke off"
    THROTTLED = "throttled"
    DOWN = "down"
    NOT_SET_UP = "not set up"
    """Its provider refuses the key, the credit, the model's name or a setting."""
    REFUSED = "refused"
    """It refuses this request."""


ATTEMPT_OUTCOMES = (OutcomeLabel.OK, OutcomeLabel.FAILED, OutcomeLabel.SUSPENDED, OutcomeLabel.INTERRUPTED)
STEP_OUTCOMES = (OutcomeLabel.OK, OutcomeLabel.FAILED, OutcomeLabel.REPLAYED, OutcomeLabel.INTERRUPTED)
POST_OUTCOMES = (
    OutcomeLabel.POSTED,
    OutcomeLabel.SKIPPED,
    OutcomeLabel.FAILED,
    OutcomeLabel.RESOLVED,
    OutcomeLabel.REPLAYED,
    OutcomeLabel.INTERRUPTED,
)
TASK_OUTCOMES = ("done", "failed", "set aside", "cancelled", "skipped", "interrupted", "merged")
"""As `actonce tasks` names them."""


class Counts:
    """A counter for each combination of label values."""

    def __init__(self, **labels: Iterable[str]) -> None:
        self.labels = tuple(labels)
        self._values = dict.fromkeys(product(*labels.values()), 0)
        self._lock = threading.Lock()

    def add(self, *values: str, amount: int = 1) -> None:
        """Count one event, or so many."""
        with self._lock:
            self._values[values] = self._values.get(values, 0) + amount

    def read(self) -> dict[tuple[str, ...], int]:
        """A copy, by label values."""
        with self._lock:
            return dict(self._values)


@dataclass(slots=True)
class Distribution:
    """The durations under one label value."""

    counts: list[int]
    """For each of `BUCKETS_S`, and last for what is longer. Not cumulative."""
    sum_s: float = 0.0


class Histogram:
    """Durations by the value of one label."""

    def __init__(self, label: str, values: Iterable[str]) -> None:
        self.label = label
        self._values = {value: Distribution([0] * (len(BUCKETS_S) + 1)) for value in values}
        self._lock = threading.Lock()

    def observe(self, value: str, seconds: float) -> None:
        """Count one duration. A negative one, from two clocks that differ, counts as 0."""
        distribution = self._values.get(value)
        if distribution is not None:
            with self._lock:
                distribution.counts[bisect_left(BUCKETS_S, seconds)] += 1
                distribution.sum_s += max(0.0, seconds)

    def read(self) -> dict[str, Distribution]:
        """A copy, by label value."""
        with self._lock:
            return {value: Distribution(list(one.counts), one.sum_s) for value, one in self._values.items()}


class Meters:
    """What this process has done since it started."""

    def __init__(self, *, kinds: Collection[str], sinks: Collection[str]) -> None:
        self.kinds = tuple(sorted(kinds))
        self._kinds = frozenset(kinds)
        self._sinks = frozenset(sinks)
        all_sinks = (*sorted(sinks), FUNCTION_SINK)
        self.submitted = Counts(kind=self.kinds)
        self.finished = Counts(kind=self.kinds, outcome=TASK_OUTCOMES)
        self.takeovers = Counts(kind=self.kinds)
        self.attempts = Counts(kind=self.kinds, outcome=ATTEMPT_OUTCOMES)
        self.steps = Counts(kind=self.kinds, outcome=STEP_OUTCOMES)
        self.posts = Counts(sink=all_sinks, outcome=POST_OUTCOMES)
        self.post_errors = Counts(sink=all_sinks)
        self.doubts = Counts(sink=all_sinks)
        self.spare_answers = Counts(reason=SpareReason)
        self.model_tokens = Counts(kind=(), model=(), type=())
        self._models: set[str] = set()
        self._models_lock = threading.Lock()
        self.start_delay = Histogram("kind", self.kinds)
        self.attempt_duration = Histogram("kind", self.kinds)
        self.step_duration = Histogram("kind", self.kinds)
        self.post_duration = Histogram("sink", all_sinks)

    def count_tokens(self, kind: str, model: str, usage: Mapping[str, int], *, cached: int) -> None:
        """Count the tokens of one model call, in a task of this kind."""
        with self._models_lock:
            if len(self._models) < MODELS_MAX:
                self._models.add(model)
            model_label = (model or UNNAMED_MODEL) if model in self._models else OTHER_MODEL
        labels = (self.kind_label(kind), model_label)
        self.model_tokens.add(*labels, "input", amount=usage.get("input_tokens", 0))
        self.model_tokens.add(*labels, "cached", amount=cached)
        self.model_tokens.add(*labels, "output", amount=usage.get("output_tokens", 0))

    def kind_label(self, kind: str) -> str:
        """The label value for a task kind."""
        return kind if kind in self._kinds else OTHER_KIND

    def sink_label(self, sink: str) -> str:
        """The label value for a sink."""
        return sink if sink in self._sinks else FUNCTION_SINK
