"""Python source without what changes no behaviour: comments and blank lines. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator
from types import CodeType

_STRINGS = (
    r'"""(?:[^"\\]++|\\.|"(?!""))*+"""',
    r"'''(?:[^'\\]++|\\.|'(?!''))*+'''",
    r'"(?:[^"\\\n]++|\\.)*+"',
    r"'(?:[^'\\\n]++|\\.)*+'",
)
_STRING_OR_COMMENT = re.compile(rf"({'|'.join(_STRINGS)})|#[^\n]*", re.DOTALL)
"""`tokenize` would take seconds for a large app."""


def without_comments(text: str) -> list[str]:
    """The lines of the text, each in its place. A line that held only a comment is empty."""
    if "#" in text:
        text = "".join(filter(None, _STRING_OR_COMMENT.split(text)))  # `sub` would call Python code for each string
    return [line.rstrip() for line in text.split("\n")]


def code_text(text: str) -> str:
    """The text without comments and blank lines."""
    return "\n".join(filter(None, without_comments(text)))


def compiled_text(code: CodeType) -> str:
    """Stands for the text of code whose source is not there. It has no path and no line numbers."""
    return "\n".join(_describe(code))


def _describe(code: CodeType) -> Iterator[str]:
    yield f"{code.co_name} {code.co_names} {code.co_code.hex()}"
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _describe(constant)
        else:
            yield ascii(sorted(map(ascii, constant)) if isinstance(constant, frozenset) else constant)
