"""The text of a handler's file, as it was when the handler was declared. A deploy may replace the file later.

Replay asks it, where inputs differ, whether an edit or another statement may be the reason.
"""

from __future__ import annotations

import inspect
import linecache
import re
import sys
from collections.abc import Callable
from functools import cached_property, partial
from hashlib import blake2b
from itertools import islice
from types import CodeType, FrameType
from typing import Any

from actonce.core.item_loops import item_loops

DIGEST_BYTES = 4


class HandlerSource:
    """Any thread may use it."""

    def __init__(self, handler: Callable[..., Any]) -> None:
        code = _code_of(handler)
        self._file = "" if code is None else code.co_filename
        linecache.checkcache(self._file)
        self._lines = linecache.getlines(self._file)
        self._loops = item_loops("".join(self._lines))
        self._statements: dict[tuple[CodeType, int], tuple[str, int, list[str]]] = {}
        self.line_numbers: dict[bytes, int] = {}
        """Of the innermost call of each statement that has been seen."""
        self.version = _digest(f"{code and code.co_firstlineno} {''.join(self._lines)}")

    @cached_property
    def constants(self) -> frozenset[str]:
        """The texts in quotes."""
        return frozenset(text for line in self._lines for _, text in re.findall(r"""(["'])(.*?)\1""", line))

    def calling_statement(self) -> tuple[bytes, list[object]]:
        """A digest of the text of this file's calls on the stack, followed by a byte for their indentation.

        Also returns the current items of the loops around them.
        """
        texts = []
        items: list[object] = []
        depth = 0
        line = 0
        frame: FrameType | None = sys._getframe(1)
        while frame is not None and frame.f_globals.get("__name__") != "asyncio.events":
            if frame.f_code.co_filename == self._file:
                call = (frame.f_code, frame.f_lasti)
                if call not in self._statements:
                    self._statements[call] = self._text_of(*call)
                text, indentation, variables = self._statements[call]
                texts.append(text)
                line = line or frame.f_lineno
                depth += indentation
                if variables:
                    items += map(frame.f_locals.get, variables)
            frame = frame.f_back
        statement = _digest("\n".join(texts)) + bytes([depth % 256])
        self.line_numbers[statement] = line
        return statement, items

    def _text_of(self, code: CodeType, offset: int) -> tuple[str, int, list[str]]:
        """The lines of a call, with how many equal ones its function has before and after them.

        Also returns its indentation, and the variables of the loops around it.
        """
        first, last, column, _ = next(islice(code.co_positions(), offset // 2, None))
        if first is None or last is None or last > len(self._lines):
            return str(first), 0, []
        end = max(last, *(line or 0 for _, _, line in code.co_lines()))
        lines = [line.strip().replace("await ", "") for line in self._lines[code.co_firstlineno - 1 : end]]
        start = first - code.co_firstlineno
        own = lines[start : start + last - first + 1]
        equal = [index < start for index in range(len(lines)) if lines[index : index + len(own)] == own]
        line = self._lines[first - 1]
        place = (first, len(line.rstrip()) - 1 if column is None else column)
        variables = [name for loop in self._loops if loop.start <= place < loop.end for name in loop.names]
        return f"{own} {equal}", len(line) - len(line.lstrip()), variables


def _code_of(handler: Callable[..., Any]) -> CodeType | None:
    function = inspect.unwrap(handler)
    if isinstance(function, partial):
        return _code_of(function.func)
    return getattr(function, "__code__", None) or getattr(type(function).__call__, "__code__", None)


def _digest(text: str) -> bytes:
    return blake2b(text.encode(errors="replace"), digest_size=DIGEST_BYTES).digest()
