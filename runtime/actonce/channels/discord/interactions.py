"""Responds to clicks on Discord."""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

import anyio

from actonce.channels.discord.client import HttpClient

RESPOND_WITH_MESSAGE = 4
RESPOND_SILENTLY = 6
EPHEMERAL = 1 << 6


class Interaction:
    """One click, on one replica. Discord takes the first response of any replica."""

    def __init__(self, client: HttpClient, *, key: str, token: str, application: str) -> None:
        self._client = client
        self._callback = quote(f"/interactions/{key}/{token}/callback", errors="replace")
        self._follow_up = quote(f"/webhooks/{application}/{token}", errors="replace")
        self._lock = anyio.Lock()
        self._has_responded = False

    async def respond(self, refusal: str | None) -> None:
        """As `clicks.Respond`. A refusal may follow a confirmation."""
        shown = {"content": refusal, "flags": EPHEMERAL}
        async with self._lock:
            if not self._has_responded:
                loud: dict[str, Any] = {"type": RESPOND_WITH_MESSAGE, "data": shown}
                response = {"type": RESPOND_SILENTLY} if refusal is None else loud
                await self._client.call("POST", self._callback, json=response, is_json=False)
                self._has_responded = True
            elif refusal is not None:
                await self._client.call("POST", self._follow_up, json=shown, is_json=False)
