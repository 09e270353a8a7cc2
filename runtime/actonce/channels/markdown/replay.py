"""Keeps the messages of a text that release 0.3.0 has begun to send, whose rules differed.

Other parts would stop the task's replay, ask an answered question again, or leave a gap in a half-sent text.
"""

from __future__ import annotations

from typing import Any

from actonce.channels.markdown.dialect import Dialect
from actonce.channels.markdown.parts import markdown_parts
from actonce.channels.markdown.syntax import CommonMarkParser
from actonce_crdt import parse_ref, unpack_value


def parts_for_task(ctx: Any, sink: str, text: str, dialect: Dialect, *, limit: int) -> list[str]:
    """As `markdown_parts`, for posts of this task to this sink."""
    parts = markdown_parts(text, dialect, limit=limit)
    stored = ctx._legacy_posts(sink) if hasattr(type(ctx), "_legacy_posts") else []  # a test's own ctx has none
    if not stored:
        return parts
    released = markdown_parts(text, dialect, limit=limit, parser=CommonMarkParser)
    if any(map(parse_ref, stored)):  # a blob may hold any text
        return released
    sent = [body.get("text") for body in map(unpack_value, stored) if isinstance(body, dict)]
    return released if any(part in sent and part not in parts for part in released) else parts
