"""Slack apps in Socket Mode (https://docs.slack.dev/apis/events-api/using-socket-mode), on slack_sdk.

Slack gives each event to one of an app's connections, so only the following replica connects: see `follower`. Slack has
no idempotency key. Each message carries a digest of its key as metadata, by which a lookup finds it in the history.
"""

from __future__ import annotations

import json
import logging
import re
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from functools import partial
from hashlib import blake2b
from typing import Any

import anyio

from actonce.channels.api import Api, RateLimited, checked_token
from actonce.channels.channel import Channel
from actonce.channels.follower import Follower, declare_follower
from actonce.channels.messages import Message, Place, Post, checked_message, read_post, skipping_malformed
from actonce.channels.sink import ChatSink
from actonce.core.durations import Duration
from actonce.core.errors import ConfigError, SinkRefused, SinkUnknown
from actonce.core.extras import needs_extra
from actonce.core.naming import parse_duration_s
from actonce.core.sink import Gate
from actonce.model.agent import Agent
from actonce.sinks.sink import no_gate
from actonce_crdt import Json

with needs_extra("slack"):
    import aiohttp
    from slack_sdk.socket_mode.aiohttp import SocketModeClient
    from slack_sdk.web.async_client import AsyncWebClient

__all__ = ["Slack"]

log = logging.getLogger("actonce.sources")

EVENT_TYPE = "actonce_post"
LOOKUP_BACK_S = 86_400
"""A lookup begins this long before the post's own time, which is by a replica's clock."""
SHARED_S = 60.0
"""How long Slack may keep sending events to the connection of a frozen replica."""
RECONNECT_S = 1.0
"""The least time between two connections."""
SUBTYPES = (None, "file_share", "me_message", "thread_broadcast")
"""Others are edits, deletions and notices."""
CHAT_ID = re.compile(r"[CDG][A-Z0-9]+")
MASS_MENTION = re.compile(r"<(?=!(?:channel|everyone|group|here|subteam))", re.IGNORECASE)


class Slack(Channel):
    """A Slack app as the source and sink of an agent.

    Args:
        token: the bot token, `xoxb-...`.
        app_token: the app-level token for Socket Mode, `xapp-...`. Only `on_message` needs it.
        mentions_only: outside direct messages, handle only those that mention the bot.
        name: of the sink, the source and the kind of task.
        timeout: limit for one request. After a crash, a message that is not found is sent again this much later.
        proxy: as for `HttpSink`.
        api_url: for GovSlack.
    """

    def __init__(
        self,
        agent: Agent,
        token: str,
        *,
        app_token: str | None = None,
        mentions_only: bool = True,
        name: str = "slack",
        timeout: Duration = "10s",
        proxy: str | None = None,
        api_url: str = "https://slack.com/api",
    ) -> None:
        tokens = [checked_token(token, what="the Slack bot token")]
        if tokens[0].startswith("xapp-"):
            raise ConfigError("the Slack bot token begins with xoxb-; give the one with xapp- as app_token=")
        if app_token is not None:
            tokens.append(checked_token(app_token, what="the Slack app token"))
        api = Api(api_url, service="Slack", tokens=tokens, timeout_s=parse_duration_s(timeout), proxy=proxy, keeps=True)
        self._source = None if app_token is None else SlackSource(api, *tokens, mentions_only=mentions_only)
        super().__init__(agent, name=name, sink=SlackSink(api, tokens[0]))

    def escape(self, text: str) -> str:
        """Quote text inside a message that is sent with `markup=True`, so that it makes no mention or link.

        Slack has no escape for `*`, `_` and `~`.
        """
        return _escape(text)

    def _declare_source(self, *, guard: str) -> None:
        if self._source is None:
            raise ConfigError("to receive from Slack, turn on Socket Mode and give its token as app_token='xapp-...'")
        declare_follower(self._agent, self._source, name=self.name, guard=guard)


class SlackSink(ChatSink):
    """Calls `chat.postMessage`."""

    can_lookup = True
    size_max = 4000
    """Slack's advice. It cuts at 40,000."""

    def __init__(self, api: Api, token: str) -> None:
        super().__init__(api)
        self._token = token

    def render(self, text: str, *, markup: bool) -> str:
        """As `ChatSink.render`."""
        return MASS_MENTION.sub("&lt;", text) if markup else _escape(text)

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
        client = _WebClient(self.api, self._token)
        metadata = _metadata(key)
        try:
            async with aclosing(_history(client, place, after_s=post.posted_s - LOOKUP_BACK_S)) as history:
                async for raw in history:
                    found = raw.get("metadata") or {}
                    if found.get("event_payload") == metadata["event_payload"]:
                        return {"chat": place.chat, "id": raw["ts"]}
                    if found.get("event_type") == EVENT_TYPE and not found.get("event_payload"):
                        raise SinkUnknown("Slack left the keys out of the history")
        except SinkRefused as error:
            if isinstance(error, RateLimited):
                self._pause(None, error.wait_s)
            raise SinkUnknown(f"the history cannot be read: {error.reason}") from None
        return None

    async def _send(self, post: Post, key: str, gate: Gate) -> Json:
        sent = await _WebClient(self.api, self._token, gate=gate).chat_postMessage(
            channel=_checked(post).chat,
            thread_ts=post.thread,
            text=self.render(post.text, markup=post.markup),
            mrkdwn=post.markup,
            parse="none",
            link_names=False,
            unfurl_links=False,
            unfurl_media=post.markup,
            metadata=_metadata(key),
        )
        return {"chat": sent["channel"], "id": sent["ts"]}

    def _is_global(self, limited: RateLimited) -> bool:
        return True  # Slack asks for a pause of the method in the whole workspace


class SlackSource:
    """Slack as a `LiveService`."""

    def __init__(self, api: Api, token: str, app_token: str, *, mentions_only: bool) -> None:
        self.api = api
        self._token = token
        self._app_token = app_token
        self._mentions_only = mentions_only
        self._user = ""

    async def listen(self, follower: Follower) -> None:
        """As `LiveService.listen`."""
        client = _WebClient(self.api, self._token)
        while True:
            try:
                self._user = self._user or (await client.auth_test())["user_id"]
                await follower.until(lambda: follower.is_following)
                url = (await client.apps_connections_open(app_token=self._app_token))["url"]
            except RateLimited as limited:
                await anyio.sleep(limited.wait_s)
                continue
            earliest_next = anyio.current_time() + RECONNECT_S
            await self._receive(follower, client, url)
            await anyio.sleep_until(earliest_next)

    async def history(self, place: Place, *, after_s: float, until_s: float) -> list[Message]:
        """As `LiveService.history`."""
        client = _WebClient(self.api, self._token)
        pages = _history(client, place, after_s=after_s, until_s=until_s, is_patient=True)
        found = [self._read(raw, place.chat) async for raw in pages]
        # A thread's history always has its parent, and a chat's has the replies that were also sent to the chat.
        return [one for one in found if one is not None and one.thread == place.thread]

    async def _receive(self, follower: Follower, client: _WebClient, url: str) -> None:
        """Keep one connection until it ends or this replica stops following."""
        socket = _Socket(self._app_token, client, on_frame=partial(self._on_frame, follower))
        socket.wss_uri = url
        try:
            with anyio.move_on_after(self.api.timeout_s) as connecting:
                await socket.connect()
            if connecting.cancelled_caught:
                raise ConnectionError(f"no Socket Mode connection to Slack within {self.api.timeout_s:g} s")
            while follower.is_following and not socket.stale and await socket.is_connected():  # noqa: ASYNC110
                await anyio.sleep(0.25)  # the library reports only some of the ways in which a connection ends
        finally:
            socket.stale = True
            follower.disconnected()
            try:
                with anyio.move_on_after(2, shield=True):
                    await socket.close()
            finally:  # `close` may hang on a dead connection, or be cancelled by a replica that stops
                with anyio.move_on_after(2, shield=True):
                    await socket.aiohttp_client_session.close()

    async def _on_frame(self, follower: Follower, socket: _Socket, frame: Any) -> None:
        match frame:
            case {"type": "hello", "num_connections": int(count)} if count > 1:
                follower.connected(shared_for_s=SHARED_S)
            case {"type": "hello"}:
                follower.connected(shared_for_s=0.0)
            case {"type": "disconnect"}:
                socket.stale = True
            case {"envelope_id": envelope}:
                message = self._message_in(frame)
                acknowledge = partial(socket.acknowledge, envelope)
                if message is None:
                    await acknowledge()
                else:
                    follower.heard(message, acknowledge)

    def _message_in(self, frame: object) -> Message | None:
        match frame:  # one message may come as both types
            case {"payload": {"event": {"type": "message" | "app_mention", "channel": str(chat)} as event}}:
                return self._read(dict(event), chat)
        return None

    def _read(self, raw: dict[str, Any], chat: str) -> Message | None:
        with skipping_malformed("Slack"):
            message = self._convert(raw, chat)
            return message and checked_message(message)
        return None

    def _convert(self, raw: dict[str, Any], chat: str) -> Message | None:
        if raw.get("subtype") not in SUBTYPES or raw.get("bot_id") or raw.get("user") == self._user:
            return None
        text = raw.get("text", "")
        if self._mentions_only and not chat.startswith("D") and not re.search(rf"<@{self._user}[>|]", text):
            return None
        thread = raw.get("thread_ts")
        return Message(
            id=raw["ts"],
            chat=chat,
            thread=None if thread == raw["ts"] else thread,
            sender=raw.get("user", ""),
            text=text.replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&"),
            sent_s=float(raw["ts"]),
            raw=raw,
        )


class _WebClient(AsyncWebClient):  # type: ignore[misc]
    """The library's client on `Api`, without its resend after a broken connection."""

    def __init__(self, api: Api, token: str, *, gate: Gate = no_gate) -> None:
        super().__init__(token=token, base_url=f"{api.url}/", retry_handlers=[])
        self.api = api
        self._gate = gate

    async def _request(self, *, http_verb: str, api_url: str, req_args: dict[str, Any]) -> dict[str, Any]:
        options = {name: req_args[name] for name in ("headers", "params", "data", "json") if req_args.get(name)}
        response = await self.api.request(http_verb, api_url, gate=self._gate, **options)
        return {"data": response.json, "headers": response.headers, "status_code": response.status}


class _Socket(SocketModeClient):  # type: ignore[misc]
    """One connection, whose frames are handled in order. The library would start a task for each."""

    def __init__(self, app_token: str, client: _WebClient, *, on_frame: Callable[..., Any]) -> None:
        super().__init__(app_token, web_client=client, auto_reconnect_enabled=False)
        self.proxy = None if client.api.proxy is None else client.api.proxy.url  # not the environment's
        self._on_frame = on_frame

    async def enqueue_message(self, message: str) -> None:
        if not self.stale:
            await self._on_frame(self, json.loads(message))

    async def acknowledge(self, envelope: str) -> None:
        """If this fails, Slack delivers the event again, and its key makes that a repeat."""
        try:
            if not self.current_session.closed:
                await self.current_session.send_json({"envelope_id": envelope})
        except (aiohttp.ClientError, OSError) as error:
            log.debug("a Slack event was not acknowledged: %s", error)


async def _history(
    client: _WebClient, place: Place, *, after_s: float, until_s: float | None = None, is_patient: bool = False
) -> AsyncGenerator[dict[str, Any], None]:
    """The messages of a place. `is_patient` waits out a rate limit, so that a long history need not start again."""
    read = client.conversations_history
    if place.thread is not None:
        read = partial(client.conversations_replies, ts=place.thread)
    cursor = None
    while True:
        try:
            page = await read(
                channel=place.chat,
                oldest=f"{max(after_s, 0.0):.6f}",
                latest=None if until_s is None else f"{until_s:.6f}",
                include_all_metadata=True,
                limit=200,
                cursor=cursor,
            )
        except RateLimited as limited:
            if not is_patient:
                raise
            await anyio.sleep(limited.wait_s)
            continue
        for raw in page["messages"]:
            yield raw
        cursor = (page.get("response_metadata") or {}).get("next_cursor")
        if not cursor:
            return


def _checked(post: Post) -> Post:
    """Slack would post to a name, but reads histories by id only."""
    if not CHAT_ID.fullmatch(str(post.chat)):
        raise SinkRefused(f"give the Slack channel's id, such as C0123456789, not {post.chat!r}", permanent=True)
    return post


def _metadata(key: str) -> dict[str, Any]:
    digest = blake2b(key.encode(errors="surrogatepass"), digest_size=16).hexdigest()
    return {"event_type": EVENT_TYPE, "event_payload": {"key": digest}}


def _escape(text: str) -> str:
    return text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")
