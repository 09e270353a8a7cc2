"""Keeps the messages of a Markdown text that release 0.3.0 or 0.4.0 has begun to send. Each split it by other rules.

Other parts would stop the task's replay, ask an answered question again, or leave a gap in a half-sent text.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from actonce.features.replay.history import History
from actonce_crdt import parse_ref, unpack_value


class BegunPosts(NamedTuple):
    """The stored bodies of a task's posts to one sink, by the parser with which their release has read Markdown."""

    common_mark: tuple[bytes, ...] = ()
    """Those of release 0.3.0."""
    verbatim: tuple[bytes, ...] = ()
    """Those of release 0.4.0."""


def begun_posts(history: History, sink: str) -> BegunPosts:
    """Return the posts to this sink that those releases have begun."""
    common_mark = []
    verbatim = []
    for key, intent in history.intents.items():
        if intent.sink != sink:
            continue
        record = history.records.get(key)
        if record is None or record.is_legacy:
            common_mark.append(intent.body)
        elif not record.app:  # later releases record the app's version
            verbatim.append(intent.body)
    return BegunPosts(tuple(common_mark), tuple(verbatim))


def parts_as_begun(
    begun: BegunPosts, parts: list[str], *, common_mark: Callable[[], list[str]], verbatim: Callable[[], list[str]]
) -> list[str]:
    """Return the parts of a text as they were begun, or else `parts`, which follow the present rules.

    Args:
        common_mark, verbatim: split the text with that parser of `channels/markdown/syntax.py`.
    """
    for stored, split in ((begun.common_mark, common_mark), (begun.verbatim, verbatim)):
        if not stored:
            continue
        released = split()
        if any(map(parse_ref, stored)):  # a blob may hold any text
            return released
        sent = [body.get("text") for body in map(unpack_value, stored) if isinstance(body, dict)]
        if any(part in sent and part not in parts for part in released):
            return released
    return parts
