"""Removes the input that a validation error quotes from a text that is about to be logged.

That input is often what a user has written, and an erasure cannot reach a log. The stored error keeps it, so
`actonce explain` shows it until the task is erased.

Not promised: to find what a program's own errors quote.
"""

from __future__ import annotations

import re

from actonce.core.url_keys import MASK

_FORMS = (
    # Each has one group, which is the input. A stored error may have been cut, so no form relies on what follows that.
    r"\[type=\w+, input_value=(.*?)(?:, input_type=\w+\]$|$)",  # pydantic
    r"Input tag '((?s:.*?))(?:' found using|\Z)",  # pydantic, for a union
    r"[Ii]nvalid (?:enum )?value (['\"].*?)(?: - at `\$[^`]*`$|$)",  # msgspec
    r"[Oo]bject contains unknown field (.*)",  # msgspec
    r"ValueError: (['\"].*['\"]) is not a valid \w",  # an enum
    r"(?:literal for int\(\) with base \d+|convert string to float|Invalid isoformat string): (['\"].*)",
)
_QUOTED_INPUT = re.compile("|".join(_FORMS), re.MULTILINE)


def mask_quoted_inputs(text: str) -> str:
    """The text with `***` in place of the input of each validation error. Its field and its reason stay."""
    return _QUOTED_INPUT.sub(_without_input, text)


def _without_input(found: re.Match[str]) -> str:
    start, end = found.span(found.lastindex or 0)
    return found.string[found.start() : start] + MASK + found.string[end : found.end()]
