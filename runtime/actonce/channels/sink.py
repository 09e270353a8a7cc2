"""What the sinks of the chat services share: checks of the body, pauses for rate limits, and repeats."""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from contextlib import suppress

import anyio
import msgspec

from actonce.channels.api import Api, RateLimited, Rejected
from actonce.channels.files import FILE_BYTES_MAX
from actonce.channels.markdown import Dialect
from actonce.channels.messages import Message, Post, read_post
from actonce.channels.repeats import ANNOUNCEMENT, MARK, RecentRepeats, Repeats
from actonce.channels.splitting import utf16_length
from actonce.core.errors import SinkRefused, SinkUnknown
from actonce.core.limit_headers import COOL_S_MAX
from actonce.core.sending import is_repeat
from actonce.core.sink import Gate, RecipientPaused, RecipientRefused, look_up
from actonce_crdt import Json


class ChatSink(ABC):
    """Sends each effect as one message. The receipt is `{"chat": ..., "id": ...}`."""

    dedupe_window_s = 0.0
    can_lookup = False
    is_lookup_built_in = True
    never_pauses = True
    """A reply in doubt is repeated (`repeats.py`), unless its kind itself names `on_doubt="pause"`."""
    shares_ids = False
    """The service has no history, and numbers the messages of several chats together."""
    size_max: int
    """Of one message, as `size` counts."""
    file_bytes_max = FILE_BYTES_MAX
    dialect: Dialect

    def __init__(self, api: Api) -> None:
        self.api = api
        self.url = api.origin
        self.publish_timeout_s = api.timeout_s
        self.paused_until = -math.inf
        """See `Pacing`."""
        self._chats_paused_until: dict[str, float] = {}
        self._sending: list[str] = []
        """The chat of each post in flight."""
        self._repeats = RecentRepeats()

    @abstractmethod
    def render(self, text: str, *, markup: bool) -> str:
        """The text as it is sent."""

    @abstractmethod
    async def _send(self, post: Post, key: str, gate: Gate) -> Json:
        """Send the message through the service's library, and return the receipt."""

    @abstractmethod
    async def _ping(self) -> None:
        """Make a request that no user sees, to find out whether the service is up. Raises as `Api.request`."""

    async def edit(self, message: str, post: Post) -> None:
        """Replace the text of a message, and remove its buttons. A repeat changes nothing, so it is no effect."""
        raise SinkRefused(f"{self.api.service} cannot edit a message", permanent=True)

    async def is_followed_by(self, post: str, message: Message) -> bool:
        """Whether a message is certainly the next after the post with this id, and no reply to another."""
        return False

    def may_skip_ids(self, post: str, message: Message) -> bool:
        """With `shares_ids`: whether the message follows the post if the bot knows of none between them."""
        return False

    def size(self, text: str, *, markup: bool) -> int:
        """How much of `size_max` the text takes."""
        return utf16_length(self.render(text, markup=markup))

    def wait_s(self, chat: str) -> float:
        """How long the service wants no message in this chat."""
        return max(0.0, self._chats_paused_until.get(chat, -math.inf) - anyio.current_time())

    def is_busy(self, chat: str) -> bool:
        """Whether a post to this chat is in flight, or would have to wait."""
        return chat in self._sending or self.wait_s(chat) > 0

    async def publish(self, body: Json, key: str, fence: int, gate: Gate) -> Json:
        """As `Sink.publish`."""
        post = read_post(body)
        if self.size(post.text, markup=post.markup) > self.size_max:
            advice = "use the channel's `reply` or `send`, which split it"
            raise SinkRefused(f"the text is longer than {self.size_max:,} characters: {advice}", permanent=True)
        if post.file is not None and len(post.file.content) > self.file_bytes_max:
            raise SinkRefused(f"the file is larger than {self.file_bytes_max:,} bytes", permanent=True)
        chat = str(post.chat)
        if wait_s := self.wait_s(chat):  # a wait in here would leave the effect in doubt if the replica died
            raise RecipientPaused(f"{self.api.service}: the rate limit of chat {chat} is used up", wait_s)
        self._sending.append(chat)
        try:
            if is_repeat():
                return await self._find_or_repeat(body, key, gate, self._repeats.of(key, fence))
            return await self._send(post, key, gate)
        except RateLimited as limited:
            is_known = self.wait_s(chat) > 0  # only limits of several chats suggest one of the whole service
            self._pause(None if self._is_global(limited) else chat, limited.wait_s)
            if is_known:
                raise RecipientPaused(limited.reason, limited.wait_s) from None
            raise
        except Rejected as rejected:
            if self._is_of_recipient(rejected):
                raise RecipientRefused(rejected.reason) from None
            raise
        finally:
            self._sending.remove(chat)

    async def _find_or_repeat(self, body: Json, key: str, gate: Gate, repeats: Repeats) -> Json:
        """Send a message whose earlier copy may have arrived, once the service is up."""
        repeats.check(self.api.service)
        with suppress(Rejected):  # that is an answer too
            await self._ping()
        if self.can_lookup:  # the outbox's lookup may have failed in an outage that has just ended
            with suppress(SinkUnknown):
                receipt: Json = await look_up(self, key, body)
                if receipt is not None:
                    return receipt
        with repeats.counting():
            return await self._send_as_repeat(read_post(body), key, gate, repeats)

    async def _send_as_repeat(self, post: Post, key: str, gate: Gate, repeats: Repeats) -> Json:
        """Tell the user that a message may be a repeat: in its own text if that has room, and otherwise before it."""
        marked = self._with_mark(post)
        if post.file is None and self.size(marked, markup=post.markup) <= self.size_max:
            return await self._send(msgspec.structs.replace(post, text=marked), key, gate)
        if not repeats.is_announced:
            announcement = Post(chat=post.chat, thread=post.thread, reply_to=post.reply_to, text=ANNOUNCEMENT)
            await self._send(announcement, f"{key} announcement {repeats.count}", gate)
            repeats.is_announced = True
        return await self._send(post, key, gate)

    def _with_mark(self, post: Post) -> str:
        """The mark comes first, since the end of a text may lie inside a quote or a code block."""
        return f"{MARK}\n\n{post.text}"

    async def lookup(self, key: str) -> Json | None:
        """As `Sink.lookup`."""
        raise SinkUnknown(f"{self.api.service} cannot find a message by its key alone")

    async def aclose(self) -> None:
        """As `Sink.aclose`."""
        await self.api.aclose()

    def _is_of_recipient(self, rejected: Rejected) -> bool:
        return False

    def _is_global(self, limited: RateLimited) -> bool:
        return limited.is_global

    def _pause(self, chat: str | None, wait_s: float) -> None:
        """Hold back the posts to one chat, or to all."""
        now = anyio.current_time()
        until = now + min(wait_s, COOL_S_MAX)
        if chat is None:
            self.paused_until = max(self.paused_until, until)
            return
        paused = {other: end for other, end in self._chats_paused_until.items() if end > now}
        paused[chat] = max(until, paused.get(chat, until))
        self._chats_paused_until = paused
