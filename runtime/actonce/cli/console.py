"""Consoles for tables and progress bars. They escape text as `terminal.py` does, and send their own styles."""

from __future__ import annotations

import sys
from collections.abc import Iterable

from rich.console import Console, ConsoleOptions, RenderableType
from rich.segment import Segment

from actonce.cli.terminal import unguarded
from actonce.core.controls import escape_controls


class _GuardedConsole(Console):
    """Escapes all text that it renders. Styles and cursor movements travel beside the text, and pass."""

    def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Iterable[Segment]:
        for segment in super().render(renderable, options):
            yield segment if segment.control else Segment(escape_controls(segment.text), segment.style)


def make_console(*, stderr: bool = False) -> Console:
    """A console for tables and progress bars. Text is never read as markup or as emoji codes."""
    return _GuardedConsole(
        file=unguarded(sys.stderr if stderr else sys.stdout), markup=False, emoji=False, highlight=False
    )
