"""Sends texts and files to Discord."""

from __future__ import annotations

import json
import logging
from hashlib import blake2b
from typing import Any

import msgspec

from actonce.channels.access import Recent
from actonce.channels.api import Api, Rejected
from actonce.channels.discord.client import HttpClient, checked_id
from actonce.channels.markdown import DISCORD
from actonce.channels.messages import Message, Post
from actonce.channels.sink import ChatSink
from actonce.core.sink import Gate
from actonce_crdt import Json

log = logging.getLogger("actonce.sources")

NO_REPLY_WITHOUT_HISTORY = 160002
RECIPIENT_ERRORS = (10003, 50007, 50278)
"""The chat is deleted, or its user takes no direct messages from the bot."""
SUPPRESS_EMBEDS = 1 << 2
ACTION_ROW = 1
BUTTON = 2
SECONDARY_STYLE = 2
ROW_BUTTONS_MAX = 5


class DiscordSink(ChatSink):
    """Creates messages with an enforced nonce."""

    dedupe_window_s = 120.0
    """Discord says "the past few minutes"."""
    size_max = 2000
    file_bytes_max = 10 * 2**20
    dialect = DISCORD

    def __init__(self, api: Api, token: str) -> None:
        super().__init__(api)
        self._token = token
        self._warned = Recent()

    def render(self, text: str, *, markup: bool) -> str:
        """As `ChatSink.render`."""
        return text if markup else DISCORD.escape(text)

    async def edit(self, message: str, post: Post) -> None:
        """As `ChatSink.edit`."""
        path = f"/channels/{checked_id(post.chat)}/messages/{checked_id(message)}"
        await HttpClient(self.api, self._token).call("PATCH", path, json=self._content(post))

    async def is_followed_by(self, post: str, message: Message) -> bool:
        """As `ChatSink.is_followed_by`."""
        later = await HttpClient(self.api, self._token).logs_from(checked_id(message.chat), 1, after=post)
        replied = (message.raw.get("message_reference") or {}).get("message_id", post)
        return [raw["id"] for raw in later] == [message.id] and replied == post

    async def _ping(self) -> None:
        await HttpClient(self.api, self._token).call("GET", "/users/@me")

    async def _send(self, post: Post, key: str, gate: Gate) -> Json:
        try:
            return await self._create(post, key, gate)
        except Rejected as rejected:
            if rejected.fields.get("code") != NO_REPLY_WITHOUT_HISTORY:
                raise
        if self._warned.add(post.chat):  # the only sign of it: such a history looks empty
            advice = "Messages sent while no replica is connected are missed. Grant the bot Read Message History"
            log.warning("the history of chat %s is closed. %s.", post.chat, advice)
        return await self._create(msgspec.structs.replace(post, reply_to=None), key, gate)

    async def _create(self, post: Post, key: str, gate: Gate) -> Json:
        chat = checked_id(post.thread or post.chat)
        nonce = blake2b(key.encode(errors="surrogatepass"), digest_size=12).hexdigest()
        message = self._content(post) | {"nonce": nonce, "enforce_nonce": True}
        if post.reply_to is not None:
            message["message_reference"] = {"message_id": str(post.reply_to), "fail_if_not_exists": False}
        options: dict[str, Any] = {"json": message}
        if (file := post.file) is not None:
            message["attachments"] = [{"id": 0, "filename": file.name}]
            upload = (file.name, file.content, file.media_type)
            options = {"data": {"payload_json": json.dumps(message)}, "files": {"files[0]": upload}}
        client = HttpClient(self.api, self._token, gate=gate)
        sent = await client.call("POST", f"/channels/{chat}/messages", **options)
        if client.exhausted_s:
            self._pause(str(post.chat), client.exhausted_s)
        return {"chat": chat, "id": sent["id"]}

    def _content(self, post: Post) -> dict[str, Any]:
        buttons = [
            {"type": BUTTON, "style": SECONDARY_STYLE, "label": label, "custom_id": data}
            for label, data in post.buttons
        ]
        rows = [buttons[start : start + ROW_BUTTONS_MAX] for start in range(0, len(buttons), ROW_BUTTONS_MAX)]
        return {
            "content": self.render(post.text, markup=post.markup),
            "allowed_mentions": {"parse": ["users"] if post.is_trusted else []},
            "flags": 0 if post.is_trusted else SUPPRESS_EMBEDS,
            "components": [{"type": ACTION_ROW, "components": row} for row in rows],
        }

    def _is_of_recipient(self, rejected: Rejected) -> bool:
        return rejected.fields.get("code") in RECIPIENT_ERRORS
