"""Keeps the messages of a text that an earlier release has begun to send, whose rules differed.

Other parts would stop the task's replay, ask an answered question again, or leave a gap in a half-sent text.
"""

from __future__ import annotations

from typing import Any

from actonce.channels.markdown.dialect import Dialect
from actonce.channels.markdown.parts import markdown_parts
from actonce.channels.markdown.syntax import CommonMarkParser, VerbatimParser
from actonce.engine.handler import adapter_api
from actonce_crdt import parse_ref, unpack_value

RELEASED_PARSERS = {"0.3.0": CommonMarkParser, "0.4.0": VerbatimParser}


def parts_for_task(ctx: Any, sink: str, text: str, dialect: Dialect, *, limit: int) -> list[str]:
    """As `markdown_parts`, for posts of this task to this sink."""
    parts = markdown_parts(text, dialect, limit=limit)
    by_release = adapter_api.legacy_posts(ctx, sink)
    for release, stored in sorted(by_release.items()):
        released = markdown_parts(text, dialect, limit=limit, parser=RELEASED_PARSERS[release])
        if any(map(parse_ref, stored)):  # a blob may hold any text
            return released
        sent = [body.get("text") for body in map(unpack_value, stored) if isinstance(body, dict)]
        if any(part in sent and part not in parts for part in released):
            return released
    return parts
