"""Keeps the usage that a server has stated in one of OpenAI's protocols, since PydanticAI drops a part of it.

Some servers count a model's reasoning in their figure for the output, and others only in `total_tokens`. Nothing but
that total tells the two apart, so it is read from the response itself.
"""

from __future__ import annotations

import json
from contextlib import suppress
from types import ModuleType
from typing import Any

from actonce.engine.handler import adapter_api

_PATHS = ("/chat/completions", "/responses")
_TOTAL = b'"total_tokens"'


class ServerUsage:
    """The latest usage in the responses to one model call."""

    def __init__(self) -> None:
        self._json = b"{}"
        """The body or the event that states it."""

    def read_response(self, package: ModuleType, request: Any, response: Any) -> None:
        """Take the usage of a response of an httpx package, unless that is streamed."""
        if request.url.path.endswith(_PATHS):
            with suppress(package.ResponseNotRead):
                self._json = response.content

    def read_events(self, lines: bytearray) -> None:
        """Take the usage from whole lines of a stream. Some servers give the sum so far with each event."""
        if _TOTAL in lines:
            last_event = next(line for line in reversed(lines.splitlines()) if _TOTAL in line)
            self._json = bytes(last_event.removeprefix(b"data:"))

    def add_reasoning(self, counts: adapter_api.TokenCounts) -> adapter_api.TokenCounts:
        """Return a framework's counts, with the output that the server has stated if that is more."""
        try:
            body = json.loads(self._json)
        except ValueError:
            return counts
        match body:
            case {"usage": dict(usage)} | {"response": {"usage": dict(usage)}}:
                stated = adapter_api.read_counts(usage)
            case _:
                return counts
        if stated.input_tokens != counts.input_tokens:  # that server has failed, and a spare model has answered
            return counts
        return counts._replace(output_tokens=max(counts.output_tokens, stated.output_tokens))
