"""What steps, effects and memory tell a watcher of the handler, if there is one.

The only watcher is the detector (`features/detector/`), which runs in `actonce dev` and in strict tests. It builds on
steps and effects, so they know it through this interface alone.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextvars import ContextVar
from typing import Any, Protocol

from actonce.features.steps.calls import Call


class Watcher(Protocol):
    """Watches one run of a handler."""

    states: list[object]
    """The objects whose changes an adapter records. The watcher does not report those changes as lost."""

    def lines(self) -> Sequence[Any]:
        """Return the app's lines that have led to the step which is being declared."""

    def before_step(self, step: Call) -> Callable[[], None]:
        """Learn that a step's function is about to run. Call the result when that function has ended."""

    def name_line(self, text: str) -> None:
        """Report a fault at the app's line that runs here."""

    def counting_writes(self, function: Callable[..., Any], effect: str) -> Callable[..., Any]:
        """Wrap the function of an atomic effect, so that a warning is logged if it writes twice."""


watcher: ContextVar[Watcher | None] = ContextVar("actonce_watcher", default=None)
