"""Knows the latest messages of each chat, for a service that has no history and shares its ids between chats."""

from __future__ import annotations

from contextlib import suppress

from actonce.channels.access import REMEMBERED_MAX
from actonce.storage.ledger import Ledger
from actonce_crdt import ValueInvalid, parse_ref, unpack_value

MESSAGES_MAX = 100
"""Of one chat."""


class ChatOrder:
    """Watches the posts of all replicas to one sink, from now on. Use it on the engine thread."""

    def __init__(self, ledger: Ledger, sink: str) -> None:
        self._ledger = ledger
        self._sink = sink
        self._chats: dict[str, list[int]] = {}
        """The ids in each chat since its latest post began, in order."""
        ledger.progressed.subscribe(self._observe_posts)

    def observe(self, chat: str, message: str) -> None:
        """A message of the bot or of a user."""
        ids = self._ids(chat)
        if message.isdecimal() and int(message) not in ids:
            ids[:] = sorted([*ids, int(message)])[-MESSAGES_MAX:]

    def is_next(self, chat: str, post: str, message: str) -> bool:
        """Whether the post was seen here, and nothing between the two. Other cells' posts cannot be seen."""
        if self._ledger.slots.cell or not (post.isdecimal() and message.isdecimal()):
            return False
        return [one for one in self._chats.get(chat, ()) if int(post) <= one < int(message)] == [int(post)]

    def _ids(self, chat: str) -> list[int]:
        ids = self._chats[chat] = self._chats.pop(chat, [])
        if len(self._chats) > REMEMBERED_MAX:
            del self._chats[next(iter(self._chats))]
        return ids

    def _observe_posts(self, keys: list[str]) -> None:
        for key in keys:
            effect = self._ledger.state.effects.get(key)
            if effect is None or effect.intent is None or effect.intent.sink != self._sink:
                continue
            match _inline(effect.intent.body if effect.receipt is None else effect.receipt.receipt):
                case {"chat": str(chat), "id": str(post)} if effect.receipt is not None:
                    self.observe(chat, post)
                case {"chat": str() | int() as chat}:  # it may be sent, and never get a receipt
                    self._ids(str(chat)).clear()


def _inline(stored: bytes) -> object:
    with suppress(ValueInvalid):
        return unpack_value(stored) if parse_ref(stored) is None else None
    return None
