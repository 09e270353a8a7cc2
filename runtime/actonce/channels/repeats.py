"""What a user sees of a message that is sent again, although its first copy may have arrived.

Suppose that Telegram answers 502. It can neither look a message up nor deduplicate it, and the user must not wait for
an operator. So the message is sent again, and says that it may be a repeat.

A service may deliver every copy and still fail to answer. Two rules keep that from flooding a chat. No repeat leaves
while the service fails a harmless request too, so an outage of any length costs one repeat. And a message is repeated
at most three times, at growing intervals. Its post then fails, which also holds back the later parts of a long text.

Not promised: the count is in RAM and holds for one claim, so it starts anew after a failover or an operator's retry.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import anyio

from actonce.channels.access import REMEMBERED_MAX
from actonce.core.errors import SinkUnknown
from actonce.core.sink import RecipientPaused, RecipientRefused

MARK = "(This may be a repeat.)"
"""Begins a repeated text. No service reads any of its characters as markup."""
ANNOUNCEMENT = "(The next message may be a repeat.)"
"""Is sent before a repeated file, or before a text that has no room for the mark."""
WAITS_S = (10.0, 100.0, 0.0)
"""After each repeat that has ended in doubt. No repeat follows the last."""


@dataclass(slots=True)
class Repeats:
    """The repeats of one post that have ended in doubt."""

    count: int = 0
    due: float = -math.inf
    """When the next one may leave."""
    is_announced: bool = False
    """The next one has its announcement already, as when a rate limit has come between the two."""

    def check(self, service: str) -> None:
        """Raise a refusal unless another repeat may leave now."""
        if self.count >= len(WAITS_S):
            raise RecipientRefused(
                f"{service} has confirmed none of {self.count} repeats of the message, so no more are sent. "
                'To go on without such a message, give the kind on_doubt="skip"'
            )
        if (wait_s := self.due - anyio.current_time()) > 0:
            raise RecipientPaused(f"{service}: the next repeat of the message is not due yet", wait_s)

    @contextmanager
    def counting(self) -> Iterator[None]:
        """The block in which a repeat is sent. A refusal has shown the user nothing, so it does not count."""
        try:
            yield
        except SinkUnknown:
            self.due = anyio.current_time() + WAITS_S[self.count]
            self.count += 1
            self.is_announced = False
            raise


class RecentRepeats:
    """The repeats of a sink's latest in-doubt posts."""

    def __init__(self) -> None:
        self._by_post: dict[tuple[str, int], Repeats] = {}

    def of(self, key: str, fence: int) -> Repeats:
        """Return the repeats of a post under the claim with this fence."""
        repeats = self._by_post.setdefault((key, fence), Repeats())
        if len(self._by_post) > REMEMBERED_MAX:
            del self._by_post[next(iter(self._by_post))]
        return repeats
