"""Sends texts and files to Slack, and finds them again."""

from __future__ import annotations

import re
from contextlib import aclosing
from hashlib import blake2b
from typing import Any

from actonce.channels.api import Api, RateLimited, Rejected
from actonce.channels.markdown import SLACK
from actonce.channels.messages import Message, Place, Post, read_post
from actonce.channels.sink import ChatSink
from actonce.channels.slack.client import WebClient, read_history, upload
from actonce.core.errors import SinkRefused, SinkUnknown
from actonce.core.sink import Gate
from actonce_crdt import Json

EVENT_TYPE = "actonce_post"
LOOKUP_BACK_S = 86_400
"""A lookup begins this long before the post's own time, which is by a replica's clock."""
CHAT_ID = re.compile(r"[CDG][A-Z0-9]+")
MASS_MENTION = re.compile(r"<(?=!(?:channel|everyone|group|here|subteam))", re.IGNORECASE)


class SlackSink(ChatSink):
    """Calls `chat.postMessage`, or shares an upload."""

    dialect = SLACK
    can_lookup = True
    lookup_lag_s = 20.0
    """Slack may go on with a request whose client has hung up, and it lists a file only after scanning it."""
    size_max = 4000
    """Slack's advice. It cuts at 40,000."""

    def __init__(self, api: Api, token: str) -> None:
        super().__init__(api)
        self._token = token

    def render(self, text: str, *, markup: bool) -> str:
        """As `ChatSink.render`."""
        return MASS_MENTION.sub("&lt;", text) if markup else SLACK.escape(text)

    def stamped(self, body: Any, wall_s: float) -> Any:
        """As `Stamping.stamped`."""
        return body | {"posted_s": wall_s} if isinstance(body, dict) else body

    async def locate(self, key: str, body: Json) -> Json | None:
        """As `Locating.locate`."""
        try:
            post = _checked(read_post(body))
        except SinkRefused:
            return None  # `publish` refuses it too
        place = Place(str(post.chat), None if post.thread is None else str(post.thread))
        try:
            return await self._find(place, _digest(key), after_s=post.posted_s - LOOKUP_BACK_S)
        except SinkRefused as error:
            if isinstance(error, RateLimited):
                self._pause(None, error.wait_s)
            raise SinkUnknown(f"the history cannot be read: {error.reason}") from None

    async def _find(self, place: Place, digest: str, *, after_s: float) -> Json | None:
        async with aclosing(read_history(WebClient(self.api, self._token), place, after_s=after_s)) as history:
            async for raw in history:
                if raw["ts"] == place.thread and (parent := raw.get("thread_ts") or raw["ts"]) != place.thread:
                    # Slack files a post under a reply in that reply's thread, but then lists the reply alone.
                    return await self._find(Place(place.chat, parent), digest, after_s=after_s)
                found = raw.get("metadata") or {}
                if found.get("event_payload") == {"key": digest}:
                    return {"chat": place.chat, "id": raw["ts"]}
                if raw.get("files") and any(block.get("block_id") == digest for block in raw.get("blocks") or ()):
                    return {"chat": place.chat, "id": raw["files"][0]["id"]}
                if found.get("event_type") == EVENT_TYPE and not found.get("event_payload"):
                    raise SinkUnknown("Slack left the keys out of the history")
        return None

    async def edit(self, message: str, post: Post) -> None:
        """As `ChatSink.edit`. The metadata stays."""
        text = self.render(post.text, markup=post.markup)
        await WebClient(self.api, self._token).chat_update(
            channel=post.chat, ts=message, text=text, blocks=[self._section(post)], parse="none", link_names=False
        )

    async def is_followed_by(self, post: str, message: Message) -> bool:
        """As `ChatSink.is_followed_by`."""
        place = Place(message.chat, message.thread)
        history = read_history(WebClient(self.api, self._token), place, after_s=float(post))
        later = [raw["ts"] async for raw in history if float(raw["ts"]) > float(post)]
        return min(later, key=float, default=None) == message.id

    async def _ping(self) -> None:
        await WebClient(self.api, self._token).auth_test()

    async def _send(self, post: Post, key: str, gate: Gate) -> Json:
        client = WebClient(self.api, self._token, gate=gate)
        chat = _checked(post).chat
        if post.file is not None:
            file_id = await upload(WebClient(self.api, self._token), post.file)
            # A share takes no metadata, so a block carries the key.
            label = {"type": "context", "block_id": _digest(key), "elements": [_plain(post.file.name)]}
            await client.files_completeUploadExternal(
                files=[{"id": file_id, "title": post.file.name}], channel_id=chat, thread_ts=post.thread, blocks=[label]
            )
            return {"chat": chat, "id": file_id}
        sent = await client.chat_postMessage(
            channel=chat,
            thread_ts=post.thread,
            text=self.render(post.text, markup=post.markup),
            blocks=[self._section(post), _actions(post)] if post.buttons else None,
            mrkdwn=post.markup,
            parse="none",
            link_names=False,
            unfurl_links=False,
            unfurl_media=post.is_trusted,
            metadata={"event_type": EVENT_TYPE, "event_payload": {"key": _digest(key)}},
        )
        return {"chat": sent["channel"], "id": sent["ts"]}

    def _section(self, post: Post) -> dict[str, Any]:
        text = self.render(post.text, markup=post.markup)
        return {
            "type": "section",
            "text": {"type": "mrkdwn", "text": text, "verbatim": True} if post.markup else _plain(text),
        }

    def _is_of_recipient(self, rejected: Rejected) -> bool:
        return rejected.fields.get("error") == "is_archived"

    def _is_global(self, limited: RateLimited) -> bool:
        return True  # Slack asks for a pause of the method in the whole workspace


def _checked(post: Post) -> Post:
    """Slack would post to a name, but reads histories by id only."""
    if not CHAT_ID.fullmatch(str(post.chat)):
        raise SinkRefused(f"give the Slack channel's id, such as C0123456789, not {post.chat!r}", permanent=True)
    return post


def _actions(post: Post) -> dict[str, Any]:
    buttons = [{"type": "button", "text": _plain(label), "action_id": data} for label, data in post.buttons]
    return {"type": "actions", "elements": buttons}


def _plain(text: str) -> dict[str, Any]:
    return {"type": "plain_text", "text": text, "emoji": False}


def _digest(key: str) -> str:
    return blake2b(key.encode(errors="surrogatepass"), digest_size=16).hexdigest()
