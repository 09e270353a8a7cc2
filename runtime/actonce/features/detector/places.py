"""Where a function stood at some moment, and the source code there."""

from __future__ import annotations

import ast
import linecache
import os
from contextlib import suppress
from itertools import islice
from types import CodeType, FrameType
from typing import NamedTuple

from actonce.features.changes.objects import is_of_app

ALLOWED = "# replay: ok"


class Place(NamedTuple):
    """A frame, and the instruction that it was at."""

    frame: FrameType
    instruction: int
    module: str

    def __str__(self) -> str:
        file = self.frame.f_code.co_filename.removeprefix(os.getcwd() + os.sep)
        return f"{file}:{self._span()[0]}"

    @property
    def name(self) -> str:
        """The name of its function."""
        return self.frame.f_code.co_name

    @property
    def package(self) -> str:
        """The top-level package of its module."""
        return self.module.partition(".")[0]

    @property
    def is_of_app(self) -> bool:
        """Whether it is in the app's own code. Code that a library has generated may have no module."""
        return self.module != "None" and is_of_app(self.module)

    def is_in(self, *modules: str) -> bool:
        """Whether it is in one of these modules, or below one."""
        return any(f"{self.module}.".startswith(f"{one}.") for one in modules)

    def is_allowed(self) -> bool:
        """Whether a line of its expression has the comment that silences it."""
        return any(ALLOWED in line for line in self._lines())

    def call(self) -> ast.Call | None:
        """The call that it makes or awaits, if its source can be read."""
        _, _, start, end = self._span()
        *lines, last = (line.encode() for line in self._lines())
        with suppress(SyntaxError, ValueError):
            node = ast.parse(b"(%b)" % b"".join([*lines, last[:end]])[start:], mode="eval").body
            node = node.value if isinstance(node, ast.Await) else node
            return node if isinstance(node, ast.Call) else None
        return None

    def _span(self) -> tuple[int, int, int | None, int | None]:
        code = self.frame.f_code
        first, last, start, end = next(islice(code.co_positions(), max(self.instruction, 0) // 2, None))
        return first or code.co_firstlineno, last or code.co_firstlineno, start, end

    def _lines(self) -> list[str]:
        first, last, _, _ = self._span()
        return [linecache.getline(self.frame.f_code.co_filename, number) for number in range(first, last + 1)]


def places_from(frame: FrameType | None, *, until: tuple[str, ...], last: CodeType | None) -> list[Place]:
    """The frame and its callers, without a generated `__init__`.

    Args:
        until: a frame in one of these modules ends the list.
        last: the code whose callers are left out.
    """
    places = []
    while frame is not None and (module := str(frame.f_globals.get("__name__"))) not in until:
        if frame.f_code.co_name != "__init__" or not frame.f_code.co_filename.startswith("<"):
            places.append(Place(frame, frame.f_lasti, module))
        frame = None if frame.f_code is last else frame.f_back
    return places
