"""The sink of a `Matrix` channel: it turns texts and files into events for a `MatrixSink`."""

from __future__ import annotations

from typing import Any

import httpx
import msgspec

from actonce.channels.api import Api, Rejected
from actonce.channels.attachments import KINDS
from actonce.channels.markdown import MATRIX
from actonce.channels.matrix.homeserver import API, Homeserver, MatrixError, authorization, is_id
from actonce.channels.matrix.media import upload
from actonce.channels.matrix.plain_text import plain_text
from actonce.channels.matrix.rooms import NOTICE
from actonce.channels.matrix.sink import MatrixSink, refuse_if_encrypted
from actonce.channels.matrix.upgrades import successors
from actonce.channels.messages import Post, read_post
from actonce.channels.repeats import MARK
from actonce.channels.sink import ChatSink
from actonce.core.errors import SinkRefused, SinkUnknown
from actonce.core.sink import Gate
from actonce_crdt import Json


class MatrixPosts(ChatSink):
    """Handles duplicates and doubts as its `MatrixSink` does."""

    size_max = 24_000
    """An event has at most 65,536 bytes, and holds a formatted text twice."""
    dialect = MATRIX

    def __init__(self, api: Api, token: str, *, shared_device: bool, notify: bool) -> None:
        super().__init__(api)
        self._text_type = "m.text" if notify else NOTICE
        self._server = Homeserver(api.url, token, proxy=api.proxy_option)
        self._token = token
        self._events = MatrixSink(
            api.url, token, shared_device=shared_device, timeout_s=api.timeout_s, proxy=api.proxy_option
        )
        self.can_lookup = self._events.can_lookup
        self.lookup_lag_s = self._events.lookup_lag_s
        self.dedupe_window_s = max(0.0, self._events.dedupe_window_s - 2 * api.timeout_s)  # a file's check and upload

    def render(self, text: str, *, markup: bool) -> str:
        """As `ChatSink.render`."""
        return text

    def size(self, text: str, *, markup: bool) -> int:
        """As `ChatSink.size`."""
        return MATRIX.size(text)

    async def locate(self, key: str, body: Json) -> Json | None:
        """As `Locating.locate`."""
        try:
            chat = str(read_post(body).chat)
            rooms = [chat, *await self._successors(chat)] if is_id(chat, "!") else []
        except SinkRefused as refused:
            if refused.permanent:
                return None  # `publish` refuses it too
            raise SinkUnknown(refused.reason) from None
        for room in rooms:
            found: Any = await self._events.lookup(key, room=room)
            if found is not None:
                return {"chat": room, "id": found["event_id"]}
        return None

    async def aclose(self) -> None:
        """As `Sink.aclose`."""
        await self._events.aclose()
        await self._server.aclose()
        await super().aclose()

    async def _ping(self) -> None:
        await self.api.request("GET", f"{self.api.url}{API}/account/whoami", headers=authorization(self._token))

    def _with_mark(self, post: Post) -> str:
        return f"<p>{MARK}</p>{post.text}" if post.markup else super()._with_mark(post)

    async def _send(self, post: Post, key: str, gate: Gate) -> Json:
        if not is_id(post.chat, "!"):
            raise SinkRefused(f"{post.chat!r} is not the id of a room, which begins with '!'", permanent=True)
        try:
            return await self._send_to_room(post, key, gate)
        except Rejected as rejected:  # an upgrade closes the old room, which a reminder may still name
            if not self._is_of_recipient(rejected) or not (rooms := await self._successors(str(post.chat))):
                raise
        moved = msgspec.structs.replace(post, chat=rooms[-1], thread=None, reply_to=None)
        return await self._send_to_room(moved, key, gate)

    async def _successors(self, room: str) -> list[str]:
        try:
            return await successors(self._server, room, self.api.timeout_s)
        except MatrixError as error:
            raise SinkRefused(error.reason, error.retry_after_s) from None

    async def _send_to_room(self, post: Post, key: str, gate: Gate) -> Json:
        if post.file is not None:  # its upload is in clear text too, and comes before the event's own check
            await refuse_if_encrypted(self._server, str(post.chat), self.api.timeout_s)
        content = await self._content(post, gate)
        content["m.mentions"] = {}  # without it, "@room" or a name in the text notifies
        if relation := _relation(post):
            content["m.relates_to"] = relation
        sent: Any = await self._events.publish({"room": post.chat, "content": content}, key, 0, gate)
        return {"chat": post.chat, "id": sent["event_id"]}

    async def _content(self, post: Post, gate: Gate) -> dict[str, Any]:
        if (file := post.file) is not None:
            return {
                "msgtype": "m." + KINDS.get(file.media_type.partition("/")[0], "file"),
                "body": file.name,
                "url": await upload(self.api, self._token, file, gate),
                "info": {"mimetype": file.media_type, "size": len(file.content)},
            }
        if not post.markup:
            return {"msgtype": self._text_type, "body": post.text}
        return {
            "msgtype": self._text_type,
            "body": plain_text(post.text),
            "format": "org.matrix.custom.html",
            "formatted_body": post.text,
        }

    def _is_of_recipient(self, rejected: Rejected) -> bool:
        return rejected.status == httpx.codes.FORBIDDEN and rejected.fields.get("errcode") == "M_FORBIDDEN"


def _relation(post: Post) -> dict[str, Any]:
    relation: dict[str, Any] = {}
    if post.thread is not None:
        relation = {"rel_type": "m.thread", "event_id": post.thread, "is_falling_back": post.reply_to is None}
    if answered := post.reply_to or post.thread:
        relation["m.in_reply_to"] = {"event_id": answered}
    return relation
