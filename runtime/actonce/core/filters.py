"""The filters that select tasks. They have the same names in Python, over HTTP and on the command line. Pure."""

from __future__ import annotations

import re
from datetime import datetime, timedelta
from typing import Final, TypedDict

from actonce.core.naming import Key

BATCH_MAX: Final = 500
"""The most tasks in one request of a bulk action."""
DONE: Final = {"retry": "retried", "drop": "dropped", "cancel": "cancelled"}
"""The bulk actions, and what each reports of a task that it has changed."""
GROUP_CHARS_MAX: Final = 300
_ERROR_TYPE = re.compile(r"[A-Za-z_][\w.]*: ")
_WORD = re.compile(r"[\w-]+(?:[.,:]\d[\w-]*)*")
_VARYING = re.compile(r"\d|^req[_-]")


class Filters(TypedDict, total=False):
    """A task is selected if it passes all that are given."""

    kind: str
    state: str
    since: datetime | timedelta | str | float
    until: datetime | timedelta | str | float
    error: str
    error_group: str
    user: Key
    conversation: str


DESCRIPTIONS: Final = {
    "error": "Only tasks whose latest error contains this text.",
    "error_group": "Only tasks whose latest error is exactly this, with * for each number or id.",
    "user": "Only the turns in this user's chats.",
    "conversation": "Only the turns of this conversation, written KIND/KEY.",
}
"""Of the filters that apply to tasks, but not to their effects."""


def error_group(error: str) -> str:
    """What errors have in common that differ only in numbers and ids: the text with `*` for each of those."""
    text = " ".join(error.split())
    start = found.end() if (found := _ERROR_TYPE.match(text)) else 0
    message = _WORD.sub(lambda word: "*" if _VARYING.search(word[0]) else word[0], text[start:])
    return (text[:start] + message)[:GROUP_CHARS_MAX] or "(no message)"
