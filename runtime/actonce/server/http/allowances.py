"""Limits the messages, the open streams and the bytes of each conversation token and each user, on one replica.

An *urgent* request may use each limit twice over. It answers a question, interrupts a turn or repeats a key, so it must
get through when ordinary messages no longer do.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import TypeAlias

from actonce.core.auth.conversation_tokens import Grant
from actonce.core.errors import Overloaded
from actonce.core.settings import MIB, Settings
from actonce.server.http.chats.files import base64_chars
from actonce.server.http.responses import hold_while_streaming
from actonce_transports import HTTP_BODY_BYTES_MAX, HttpResponse

TOKEN_MESSAGES = "token_messages"
TOKEN_STREAMS = "token_streams"
TOKEN_BYTES = "token_bytes"
TOKEN_UPLOADS = "token_uploads"
"""The names of the limits, in `Overloaded.limit`."""
URGENT_FACTOR = 2
MINUTE_S = 60.0
DAY_S = 86_400.0
STREAM_RETRY_AFTER_S = 5.0
SMALL_MESSAGE_BYTES = 2 * MIB
"""A message that adds no more to the disk is urgent for `TOKEN_BYTES`. A line of text may complete a chunk of 1 MiB."""
UPLOADS_AT_ONCE = 2
"""Of the largest size, for one end user."""
SENDERS_MAX = 50_000
"""Tokens whose messages are counted. Beyond that, the one that has been silent longest starts anew."""

Holder: TypeAlias = Grant | str
"""Whose use is counted: a conversation token, or a user with all their tokens."""


class _Buckets:
    """A token bucket for each holder, which takes `rate` at once and refills within `period_s`."""

    def __init__(self, rate: int, period_s: float, now: Callable[[], float]) -> None:
        self._period_s = period_s
        self._unit_s = period_s / rate
        self._now = now
        self._refilled_at: OrderedDict[Holder, float] = OrderedDict()
        """When the bucket of each recent sender is full again, in the order of their latest messages."""

    def wait_s(self, holder: Holder, amount: int, *, is_urgent: bool) -> float:
        """Until the amount fits. Zero or less if it does now."""
        owed_s = max(0.0, self._refilled_at.get(holder, 0.0) - self._now())
        needed_s = min(amount * self._unit_s, self._period_s)  # more than the rate fits a full bucket
        return round(owed_s + needed_s - self._period_s * (URGENT_FACTOR if is_urgent else 1), 3)

    def take(self, holder: Holder, amount: int) -> None:
        now = self._now()
        self._refilled_at[holder] = max(now, self._refilled_at.get(holder, now)) + amount * self._unit_s
        self._refilled_at.move_to_end(holder)
        while len(self._refilled_at) > SENDERS_MAX or next(iter(self._refilled_at.values()), now) < now:
            self._refilled_at.popitem(last=False)


class Allowances:
    """What the conversation tokens have used. Use it on the engine thread."""

    def __init__(self, settings: Settings, now: Callable[[], float]) -> None:
        self._settings = settings
        self._messages = _Buckets(settings.token_messages_per_minute, MINUTE_S, now)
        self._chat_changes = _Buckets(settings.token_messages_per_minute, MINUTE_S, now)
        self._stored = _Buckets(settings.token_bytes_per_day, DAY_S, now)
        self._streams = Counter[Holder]()
        self._bodies = Counter[Holder]()
        self._upload_bytes = Counter[Holder]()
        self.request_bytes_max = base64_chars(settings.chat_files_bytes_max) + settings.token_text_bytes_max
        """What is kept of an end user's request."""

    def take_message(self, grant: Grant, *, new_bytes: int = 0, is_urgent: bool) -> None:
        """
        Raises:
            Overloaded: the token has sent too many, or too much.
        """
        rate = self._settings.token_messages_per_minute
        if (wait_s := self._messages.wait_s(_holder(grant), 1, is_urgent=is_urgent)) > 0:
            reason = f"this token may send {rate:,} messages a minute. The message was not stored: send it again later."
            raise Overloaded(reason, limit=TOKEN_MESSAGES, retry_after_s=wait_s)
        if (wait_s := self.wait_to_store_s(grant, new_bytes)) > 0:
            limit = f"{self._settings.token_bytes_per_day / MIB:,g} MiB a day (--max-token-bytes)"
            reason = f"this token may store {limit}. The message was not stored: send it again later."
            raise Overloaded(reason, limit=TOKEN_BYTES, retry_after_s=wait_s)
        self._messages.take(_holder(grant), 1)
        self._stored.take(grant.conversation, new_bytes)

    def take_chat_change(self, grant: Grant) -> None:
        """Count a renaming or a deletion. They have the rate of messages, but do not use up any.

        Raises:
            Overloaded: the user has made too many.
        """
        if (wait_s := self._chat_changes.wait_s(_holder(grant), 1, is_urgent=False)) > 0:
            rate = self._settings.token_messages_per_minute
            reason = f"this token may rename or delete {rate:,} chats a minute. Nothing changed: try again later."
            raise Overloaded(reason, limit=TOKEN_MESSAGES, retry_after_s=wait_s)
        self._chat_changes.take(_holder(grant), 1)

    def wait_to_store_s(self, grant: Grant, new_bytes: int) -> float:
        """Bytes count for the conversation or user, since a page gets many tokens in a day."""
        return self._stored.wait_s(grant.conversation, new_bytes, is_urgent=new_bytes <= SMALL_MESSAGE_BYTES)

    @contextmanager
    def body(self, grant: Grant, size: int) -> Iterator[None]:
        """Count a request from its head on, so that slow ones cannot take all of the transport's places.

        Raises:
            Overloaded: this user is sending too many, or too much.
        """
        if self._bodies[grant.conversation] >= self._settings.token_streams_max * URGENT_FACTOR:
            raise _too_many_uploads("--max-token-streams")
        size = min(size, self.request_bytes_max) if size > HTTP_BODY_BYTES_MAX else 0
        if self._upload_bytes[grant.conversation] + size > UPLOADS_AT_ONCE * self.request_bytes_max:
            raise _too_many_uploads("--max-chat-files")
        with _counted(self._upload_bytes, grant.conversation, size), _counted(self._bodies, grant.conversation, 1):
            yield

    def open_stream(self, grant: Grant, *, is_urgent: bool) -> None:
        """
        Raises:
            Overloaded: the token has too many.
        """
        allowed = self._settings.token_streams_max
        if self._streams[_holder(grant)] >= allowed * (URGENT_FACTOR if is_urgent else 1):
            reason = f"this token may wait for {allowed:,} answers at once: close a stream, or try again later."
            raise Overloaded(reason, limit=TOKEN_STREAMS, retry_after_s=STREAM_RETRY_AFTER_S)
        self._streams[_holder(grant)] += 1

    def close_stream(self, grant: Grant) -> None:
        """Undo `open_stream`."""
        holder = _holder(grant)
        self._streams[holder] -= 1
        if not self._streams[holder]:
            del self._streams[holder]


@contextmanager
def _counted(counts: Counter[Holder], holder: Holder, amount: int) -> Iterator[None]:
    counts[holder] += amount
    try:
        yield
    finally:
        counts[holder] -= amount
        if not counts[holder]:
            del counts[holder]


def _too_many_uploads(flag: str) -> Overloaded:
    reason = f"this token is sending too much at once ({flag}). Send the message again when the others are answered."
    return Overloaded(reason, limit=TOKEN_UPLOADS, retry_after_s=STREAM_RETRY_AFTER_S)


def _holder(grant: Grant) -> Holder:
    return grant.conversation if grant.user else grant


class Allowance:
    """What one request uses. Only that of an end user's token is limited."""

    def __init__(self, allowances: Allowances, grant: Grant | None) -> None:
        self._allowances = allowances
        self._grant = grant
        self._has_stream = False
        self._held = ExitStack()

    def take_message(self, *, new_bytes: int, is_urgent: bool) -> None:
        """Count a new message and what it adds to the disk, or raise `Overloaded`."""
        if self._grant is not None:
            self._allowances.take_message(self._grant, new_bytes=new_bytes, is_urgent=is_urgent)

    def take_chat_change(self) -> None:
        """Count the renaming or deletion of a chat, or raise `Overloaded`."""
        if self._grant is not None:
            self._allowances.take_chat_change(self._grant)

    def may_store(self, new_bytes: int) -> bool:
        """Whether `take_message` would take this much."""
        return self._grant is None or self._allowances.wait_to_store_s(self._grant, new_bytes) <= 0

    def open_stream(self, *, is_urgent: bool = False) -> None:
        """Count the request, once, as an open stream until it is answered, or raise `Overloaded`."""
        if self._grant is not None and not self._has_stream:
            self._allowances.open_stream(self._grant, is_urgent=is_urgent)
            self._held.callback(self._allowances.close_stream, self._grant)
            self._has_stream = True

    async def during(self, answering: Awaitable[HttpResponse]) -> HttpResponse:
        """The response. The request's stream is counted until that has ended."""
        with self._held:
            response = await answering
            return await hold_while_streaming(self._held, response) if self._has_stream else response
