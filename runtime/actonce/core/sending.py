"""What one process knows of an effect's requests, beyond what is recorded: above all, whether one still runs."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

from actonce.core.blocks import contextmanager
from actonce.core.errors import SinkError
from actonce.core.world import nothing


@dataclass(slots=True, eq=False)
class Progress:
    """It outlasts the run that has made a request, until the effect is settled."""

    task: str
    running: list[object] = field(default_factory=list)
    """A mark for each call or thread that may still act."""
    awaited: object = None
    """The mark of the call that has not timed out."""
    judge: Callable[[Exception], SinkError] | None = None
    """Tells what an error of the user's function means."""
    is_repeat: bool = False
    """The policy "repeat" sends this request although an earlier one may have acted, and no service will drop it."""
    on_late_end: Callable[[list[object]], None] = nothing
    """Gets the result, if any, of a thread that has outlived its call."""
    effect: object = None
    """The effect of a function with a lookup, which only this process can ask."""
    claim: tuple[int, int] = (0, 0)
    """The epoch and the fencing token for which the following findings hold."""
    generation: int = 0
    """Counts `forget_findings`. A call of an unloaded handler may end after a replay has made another request."""
    quiet_from: float | None = None
    """On our clock: no request was running after this."""
    is_absent: bool = False
    refusal: object = None
    """With `is_absent`: learned after the handler was unloaded, and kept for its replay."""
    has_lookup_failed: bool = False
    """A lookup has failed, which the log has said. It says so only once for each effect."""
    has_believed_untested: bool = False
    """A lookup that no control could test has said "not found", so each further request may be a second one."""

    def forget_findings(self) -> None:
        """Call this when another request may have been made."""
        self.generation += 1
        self.quiet_from = None
        self.is_absent = False
        self.refusal = None

    @contextmanager
    def calling(self) -> Iterator[None]:
        """The block in which a request is awaited."""
        mark = self.awaited = object()
        self.running.append(mark)
        try:
            yield
        finally:
            self.awaited = None
            self.quiet_from = None
            self.running.remove(mark)


sending: ContextVar[Progress | None] = ContextVar("actonce_sending", default=None)
"""The progress of the effect that a sink publishes here."""


def is_repeat() -> bool:
    """Whether the request that is published here may perform its effect a second time."""
    progress = sending.get()
    return progress is not None and progress.is_repeat


def judged(error: BaseException) -> SinkError | None:
    """Return what the error of a function means for the effect that is sent here. None if none is sent."""
    progress = sending.get()
    if progress is None or progress.judge is None or not isinstance(error, Exception):
        return None
    return progress.judge(error)


def watching_thread(fn: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap the function that performs the effect, if it is sync. Its thread cannot be stopped by a timeout."""
    progress = sending.get()
    if progress is None or inspect.iscoroutinefunction(fn):
        return fn
    mark = progress.awaited

    def call(*args: Any, **kwargs: Any) -> Any:
        results = []
        progress.running.append(call)
        try:
            result = fn(*args, **kwargs)
            results = [] if inspect.isawaitable(result) else [result]
            return result
        finally:
            progress.quiet_from = None
            progress.running.remove(call)
            if progress.awaited is not mark:
                progress.on_late_end(results)

    return call
