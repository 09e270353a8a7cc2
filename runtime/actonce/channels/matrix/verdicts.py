"""Asks for a typed yes or no, since Matrix has no buttons."""

from __future__ import annotations

from typing import Any

from actonce.channels.messages import as_message
from actonce.channels.words import own_words
from actonce.core.replies import read_verdict
from actonce.features.chats.senders import Sender

HINT = "Please answer yes or no."


class TypedVerdicts:
    """Reads a room's messages while a question is open."""

    def __init__(self, ctx: Any, sender: Sender) -> None:
        self._ctx = ctx
        self._sender = sender
        self._others: list[Any] = []

    async def next(self) -> str:
        """Wait for the asked user's next message. Anything but a plain yes denies."""
        while True:
            payload = await self._ctx.next_message()
            message = as_message(payload)
            is_asked = message.sender == self._sender.user  # a turn that 0.9.0 began may have taken anyone's
            verdict = read_verdict(own_words(message)) if is_asked else None
            if verdict is None:
                self._others.append(payload)
            if is_asked:
                return "Approve" if verdict else "Deny"

    async def queue_others(self) -> None:
        """Make new turns of the consumed messages that were no answer."""
        for payload in self._others:
            await self._ctx.spawn(self._sender.channel, payload, cancel_with_parent=False)
