"""Records what only people read: the input, duration and token usage of calls, and tracebacks.

An `Observation` wraps one call, such as that of a step's function or of a model. It reports `Began` and `Ended` to the
run's `CallLog`, which writes each as a note of the task. So this data is replicated, archived and erased with its task.
No replay depends on it, and nothing waits for it. An input is written when its call begins, since that call may hang or
end its process. `facade/status/diagnostics.py` reads the notes for `actonce explain`.
"""

from __future__ import annotations

import os
import re
import traceback
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple, Self

from actonce.core.errors import storable, told
from actonce.core.values.typed import Packed
from actonce.features.steps.errors import is_control
from actonce.features.steps.inputs import INPUT_BYTES_MAX, cut_text, shrink
from actonce.features.steps.token_counts import as_count, fields_of, read_counts
from actonce_crdt import Note, pack_value, unpack_value

TRACEBACK_BYTES_MAX = 8_192
TRACEBACK_ATTEMPTS_MAX = 10
"""Of the attempts after these, only one that ends the task keeps its traceback."""
RUN_BYTES = 262_144
"""How much one run of a handler records in full."""
SHORT_BYTES_MAX = 2_048
"""The limit of each input and traceback once a run has recorded `RUN_BYTES`."""
WORKER_TRACEBACK = "_actonce_worker_traceback"
"""The attribute in which an error from a worker process has its traceback, as text."""

_ERROR_BYTES_MAX = 500
_PACKAGE = re.escape(str(Path(__file__).parents[2]))
_RUNTIME_FILE = rf"{_PACKAGE}.(?:core|engine|features|server)\b|.*\banyio.(?:_backends|to_thread)\b"
_NOISE = re.compile(rf'^  File "(?:{_RUNTIME_FILE}).*\n(?:    .*\n)*|^ +[~^]+\n', re.MULTILINE)
"""The runtime's own frames, and the carets below a line, which point elsewhere once a page wraps it."""


class Began(NamedTuple):
    """The beginning of a call."""

    name: str
    step: str
    """The label of the step in which it runs, or ""."""
    is_step: bool
    """It is the call of that step's own function."""
    input: Any


class Ended(NamedTuple):
    """The end of a call."""

    usage: dict[str, int] | None
    error: str
    traceback: str
    is_interrupted: bool
    model: str
    """The name of the model that has used the tokens, or ""."""
    cached_tokens: int


class Observation:
    """The `with` block of `Context.observe`. One that is made without arguments records nothing."""

    __slots__ = ("_began", "_cached_tokens", "_model", "_report", "_usage")

    def __init__(
        self, report: Callable[[object, Began | Ended], None] | None = None, began: Began | None = None
    ) -> None:
        self._report = report
        self._began = began
        self._usage: dict[str, int] | None = None
        self._model = ""
        self._cached_tokens = 0

    def __enter__(self) -> Self:
        if self._report is not None and self._began is not None:
            self._report((os.getpid(), id(self)), self._began)
        return self

    def used(
        self,
        *,
        input_tokens: int | None = None,
        output_tokens: int | None = None,
        cached_tokens: int | None = None,
        model: str | None = None,
    ) -> None:
        """State the call's token usage. What is not a count is ignored.

        Args:
            cached_tokens: the part of the input that was read from the provider's cache.
            model: the model's name, under which `explain` and the metrics count the tokens.
        """
        if self._report is None:
            return
        counts = {}
        if sent := as_count(input_tokens):
            counts["input_tokens"] = sent
        if received := as_count(output_tokens):
            counts["output_tokens"] = received
        if counts:
            self._usage = counts
            self._cached_tokens = as_count(cached_tokens)
            self._model = model if isinstance(model, str) else ""

    def returned(self, response: object, *, model: str | None = None) -> None:
        """Take the token usage from the `usage` or `usage_metadata` of a model's response, if it has any."""
        if self._report is None:
            return
        with suppress(Exception):
            field = fields_of(unpack_value(response.data) if isinstance(response, Packed) else response)
            if usage := field("usage") or field("usage_metadata"):
                sent, cached, received = read_counts(usage)
                self.used(input_tokens=sent, cached_tokens=cached, output_tokens=received, model=model)

    def __exit__(self, kind: object, error: BaseException | None, frames: object) -> None:
        if self._report is None or isinstance(error, GeneratorExit):  # a coroutine is being collected
            return
        text = trace = ""
        is_interrupted = error is not None and is_control(error)
        if error is not None and not is_interrupted:
            text, trace = cut_text(told(error), _ERROR_BYTES_MAX), traceback_of(error)
        ended = Ended(self._usage, text, trace, is_interrupted, self._model, self._cached_tokens)
        self._report((os.getpid(), id(self)), ended)


UNOBSERVED = Observation()


class CallLog:
    """Times the observed calls of one run, and writes their notes. Any thread."""

    def __init__(self, now: Callable[[], float], write: Callable[[Note, str, bytes], None]) -> None:
        self._now = now
        self._write = write
        self._numbers = count(1)
        self._open: dict[object, tuple[int, str, str | None, float]] = {}
        """For each running call: its number, its name, the step's label if it is a step's own call, and its start."""
        self._step_usage: dict[str, Counter[str]] = {}
        self._bytes = 0
        """How much the run has recorded so far."""

    def add_to_step(self, step: str, usage: dict[str, int]) -> None:
        """Show these tokens with the call of the step that has this label, and is running."""
        self._step_usage.setdefault(step, Counter()).update(usage)

    def report(self, call: object, event: Began | Ended) -> None:
        """Write the note on a call's beginning or end. `call` is any value that is equal for the two events."""
        room = INPUT_BYTES_MAX if self._bytes < RUN_BYTES else SHORT_BYTES_MAX
        if isinstance(event, Began):
            number = next(self._numbers)
            packed = b"" if event.input is None else pack_value(shrink(event.input, room))
            self._note(Note.CALL_BEGAN, event.name, [number, event.step, event.is_step, packed])
            self._open[call] = (number, event.name, event.step if event.is_step else None, self._now())
        elif call in self._open:
            number, name, step, began_at = self._open.pop(call)
            usage = event.usage
            if step is not None and step in self._step_usage:
                usage = dict(self._step_usage.pop(step))
            failure = [event.error, cut_text(event.traceback, room), event.is_interrupted]
            self._note(Note.CALL_ENDED, name, [number, self._now() - began_at, usage, *failure])

    def _note(self, note: Note, name: str, fields: list[Any]) -> None:
        packed = pack_value(fields)
        self._bytes += len(packed)
        self._write(note, name, packed)


def traceback_of(error: BaseException) -> str:
    """Return an error's traceback as it is stored: without the runtime's own frames, and without the keys in URLs.

    It is empty if it cannot be formatted.
    """
    try:
        text = vars(error).get(WORKER_TRACEBACK) or "".join(traceback.format_exception(error))
        return cut_text(storable(_NOISE.sub("", text)), TRACEBACK_BYTES_MAX)
    except Exception:
        return ""
