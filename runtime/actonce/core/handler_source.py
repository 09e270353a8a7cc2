"""The text of a handler's file, as it was when the handler was declared. A deploy may replace the file later.

Replay asks it, where inputs differ, whether an edit or another statement may be the reason.
"""

from __future__ import annotations

import ast
import inspect
import linecache
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property, lru_cache, partial
from hashlib import blake2b
from itertools import islice
from types import CodeType, FrameType
from typing import Any

DIGEST_BYTES = 4
FOR_EACH_ITEM = 0x80
"""Set in the last byte of a statement that stands in a `for` loop or a comprehension which uses its variable."""

_Place = tuple[int, int]
"""A line and a column."""


class HandlerSource:
    """Any thread may use it."""

    def __init__(self, handler: Callable[..., Any]) -> None:
        code = _code_of(handler)
        self._file = "" if code is None else code.co_filename
        linecache.checkcache(self._file)
        self._lines = linecache.getlines(self._file)
        self._loops = _loops_over_items("".join(self._lines))
        self._statements: dict[tuple[CodeType, int], tuple[str, int, bool]] = {}
        self.line_numbers: dict[bytes, int] = {}
        """Of the innermost call of each statement that has been seen."""
        self.version = _digest(f"{code and code.co_firstlineno} {''.join(self._lines)}")

    @cached_property
    def constants(self) -> frozenset[str]:
        """The texts in quotes."""
        return frozenset(text for line in self._lines for _, text in re.findall(r"""(["'])(.*?)\1""", line))

    def calling_statement(self) -> bytes:
        """A digest of the text of this file's calls on the stack, followed by a byte for their nesting."""
        texts = []
        depth = 0
        line = 0
        flags = 0
        frame: FrameType | None = sys._getframe(1)
        while frame is not None and frame.f_globals.get("__name__") != "asyncio.events":
            if frame.f_code.co_filename == self._file:
                call = (frame.f_code, frame.f_lasti)
                if call not in self._statements:
                    self._statements[call] = self._text_of(*call)
                text, indentation, is_in_loop = self._statements[call]
                texts.append(text)
                line = line or frame.f_lineno
                depth += indentation
                flags |= FOR_EACH_ITEM if is_in_loop else 0
            frame = frame.f_back
        statement = _digest("\n".join(texts)) + bytes([depth % FOR_EACH_ITEM | flags])
        self.line_numbers[statement] = line
        return statement

    def _text_of(self, code: CodeType, offset: int) -> tuple[str, int, bool]:
        """The lines of a call, with how many equal ones its function has before and after them.

        Also returns its indentation, and whether it stands in a loop over items.
        """
        first, last, column, _ = next(islice(code.co_positions(), offset // 2, None))
        if first is None or last is None or last > len(self._lines):
            return str(first), 0, False
        end = max(last, *(line or 0 for _, _, line in code.co_lines()))
        lines = [line.strip().replace("await ", "") for line in self._lines[code.co_firstlineno - 1 : end]]
        start = first - code.co_firstlineno
        own = lines[start : start + last - first + 1]
        equal = [index < start for index in range(len(lines)) if lines[index : index + len(own)] == own]
        line = self._lines[first - 1]
        place = (first, len(line.rstrip()) - 1 if column is None else column)
        is_in_loop = any(begin <= place < finish for begin, finish in self._loops)
        return f"{own} {equal}", len(line) - len(line.lstrip()), is_in_loop


@lru_cache(maxsize=16)
def _loops_over_items(text: str) -> list[tuple[_Place, _Place]]:
    """Where the body of each such loop begins and ends. One that ignores its variable only counts rounds."""
    try:
        tree = ast.parse(text)
    except (SyntaxError, ValueError):  # the file is no longer the one that was imported
        return []
    return [
        ((body[0].lineno, body[0].col_offset), (body[-1].end_lineno or 0, body[-1].end_col_offset or 0))
        for targets, body in _loops_in(tree)
        if _names_in(targets) & _names_in(body)
    ]


def _loops_in(tree: ast.AST) -> Iterator[tuple[Sequence[ast.expr], Sequence[ast.expr | ast.stmt]]]:
    for node in ast.walk(tree):
        if isinstance(node, ast.For | ast.AsyncFor):
            yield [node.target], node.body
        elif isinstance(node, ast.ListComp | ast.SetComp | ast.GeneratorExp):
            yield [one.target for one in node.generators], [node.elt]
        elif isinstance(node, ast.DictComp):
            yield [one.target for one in node.generators], [node.key, node.value]


def _names_in(nodes: Sequence[ast.AST]) -> set[str]:
    return {one.id for node in nodes for one in ast.walk(node) if isinstance(one, ast.Name)} - {"_"}


def _code_of(handler: Callable[..., Any]) -> CodeType | None:
    function = inspect.unwrap(handler)
    if isinstance(function, partial):
        return _code_of(function.func)
    return getattr(function, "__code__", None) or getattr(type(function).__call__, "__code__", None)


def _digest(text: str) -> bytes:
    return blake2b(text.encode(errors="replace"), digest_size=DIGEST_BYTES).digest()
