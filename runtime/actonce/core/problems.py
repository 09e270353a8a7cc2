"""A health warning, with the identity that tells a log when it begins and when it is over."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Self


class Problem(str):
    """The text of a health warning. Its numbers, examples and advice may change while the problem lasts.

    Encoders take only plain strings, so pass it through `str` for an answer.
    """

    key: str
    """What is wrong with what, such as "no link: b". It stays the same for as long as the problem holds."""
    implies: frozenset[str]
    """The keys of milder problems that this warning has replaced, although they still hold."""

    def __new__(cls, key: str, text: str, *, implies: Iterable[str] = ()) -> Self:
        problem = super().__new__(cls, text)
        problem.key = key
        problem.implies = frozenset(implies)
        return problem
