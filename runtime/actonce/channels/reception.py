"""Accounts for each update of a service: it becomes a task or a dead letter, or `status` counts it as ignored."""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from hashlib import blake2b

from actonce.channels.access import Access, Recent
from actonce.channels.messages import FORMER_CHAT, PARENT_CHATS, Message, checked_message
from actonce.core.errors import told
from actonce.features.sources.listeners import SourceContext, add_dead_letter, count_ignored, submit_dead_letter

MALFORMED_MAX = 1_000


class Ignored(Exception):
    """An update is not for the handler. The message is the reason, as `status` shows it."""


class Reception:
    """One source's intake on one replica."""

    def __init__(self, ctx: SourceContext, *, name: str, access: Access) -> None:
        self.ctx = ctx
        self._name = name
        self._access = access
        self._counted = Recent()
        self._malformed: deque[tuple[str, str]] = deque(maxlen=MALFORMED_MAX)

    def admit(self, raw: object, convert: Callable[[], Message], *, key: str | None = None) -> Message | None:
        """The message that `convert` makes of an update, if it is for the handler."""
        with self.reading(raw, key=key):
            message = checked_message(convert())
            parents = [message.raw.get(FORMER_CHAT), *message.raw.get(PARENT_CHATS, ())]
            if not self._access.allows(message, sender=message.sender, chat=message.chat, parents=parents):
                raise Ignored("not allowed")
            return message
        return None

    @contextmanager
    def reading(self, raw: object, *, key: str | None = None) -> Iterator[None]:
        """Leave the block if the update is `Ignored`, or has a missing or mistyped field. It must not stop the others.

        Args:
            key: identifies an update that may be read again, as from a history.
        """
        try:
            yield
        except Ignored as reason:
            if key is None or self._counted.add(key):
                self.ignore(str(reason))
        except (LookupError, TypeError, AttributeError, ValueError, OverflowError, RecursionError) as error:
            self._malformed.append((json.dumps(raw), f"the update is malformed: {told(error)!a:.200}"))

    def ignore(self, reason: str) -> None:
        count_ignored(self.ctx, reason, source=self._name)

    def store_malformed(self, poll: SourceContext) -> None:
        """Have this call of the poll store the dead letters."""
        for key, text, reason in self._take_malformed():
            add_dead_letter(poll, key=key, item=text, reason=reason)

    async def submit_malformed(self) -> None:
        """Store the dead letters of a source that has no poll."""
        for key, text, reason in self._take_malformed():
            await submit_dead_letter(self.ctx, kind=self._name, key=key, item=text, reason=reason)

    def _take_malformed(self) -> Iterator[tuple[str, str, str]]:
        while self._malformed:
            text, reason = self._malformed.popleft()
            digest = blake2b(text.encode(), digest_size=12).hexdigest()
            yield f"malformed:{digest}", text, reason
