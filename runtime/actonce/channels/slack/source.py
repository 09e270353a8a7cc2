"""Receives Slack's messages and clicks in Socket Mode."""

from __future__ import annotations

import json
import logging
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import asdict, replace
from functools import partial
from typing import Any

import anyio

from actonce.channels.api import Api, RateLimited
from actonce.channels.clicks import Click, Clicks
from actonce.channels.follower import Acknowledge, Follower
from actonce.channels.messages import THREAD_START, Message, Place, checked_message
from actonce.channels.reception import Ignored, Reception
from actonce.channels.slack.client import WebClient, read_history
from actonce.channels.slack.content import read_message, typed_text
from actonce.channels.words import with_own_words
from actonce.core.errors import SinkError
from actonce.core.extras import needs_extra

with needs_extra("slack"):
    import aiohttp
    from slack_sdk.socket_mode.aiohttp import SocketModeClient

log = logging.getLogger("actonce.sources")

SHARED_S = 60.0
"""How long Slack may keep sending events to the connection of a frozen replica."""
RECONNECT_S = 1.0
"""The least time between two connections."""
STARTS_MAX = 1_000
STARTS_S = 3.0
"""How long a batch waits for the starts of threads that were forgotten."""
NOTICE = re.compile(
    r"""
    (channel|group|sh_room|tabbed_canvas|app_conversation)_\w+ | message_(changed|deleted|replied) | (un)?pinned_item
    | bot_(add|remove|enable|disable) | reminder_add | ekm_access_denied | tombstone | huddle_thread
    | assistant_app_thread | slackbot_response | joiner_notification\w*
    """,
    re.VERBOSE,
)
"""The subtypes of edits, deletions and notices. Any other goes to the handler, so that a new one is not lost."""


class SlackSource:
    """Slack as a `LiveService`."""

    def __init__(
        self, api: Api, token: str, app_token: str, *, reception: Reception, clicks: Clicks, mentions_only: bool
    ) -> None:
        self.api = api
        self.reception = reception
        self._clicks = clicks
        self._token = token
        self._app_token = app_token
        self._mentions_only = mentions_only
        self._user = ""
        self._starts: dict[Place, Message] = {}
        """The first message of each thread whose history was read lately."""

    async def listen(self, follower: Follower) -> None:
        """As `LiveService.listen`."""
        client = WebClient(self.api, self._token)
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
        client = WebClient(self.api, self._token)
        pages = read_history(client, place, after_s=after_s, until_s=until_s, is_patient=True)
        history = [raw async for raw in pages]
        self._remember_start(place, history)
        found = [self._read(raw, place.chat) for raw in history]
        # A thread's history always has its parent, and a chat's has the replies that were also sent to the chat.
        return [one for one in found if one is not None and one.thread == place.thread]

    async def complete(self, messages: list[Message]) -> list[Message]:
        """As `LiveService.complete`. The follower has read each thread's history, so few starts need a request."""
        places = [Place(one.chat, one.thread) for one in messages]
        with anyio.move_on_after(STARTS_S):
            for place in {place for place in places if place.thread is not None} - self._starts.keys():
                with suppress(SinkError):
                    client = WebClient(self.api, self._token)
                    page = await client.conversations_replies(channel=place.chat, ts=place.thread, oldest="0", limit=1)
                    self._remember_start(place, page["messages"])
        return [
            one if start is None else replace(one, raw=one.raw | {THREAD_START: asdict(start)})
            for one, start in zip(messages, map(self._starts.get, places), strict=True)
        ]

    def _remember_start(self, place: Place, history: list[dict[str, Any]]) -> None:
        for raw in history:
            if place.thread is not None and raw.get("ts") == place.thread:
                with self.reception.reading(raw):
                    self._starts[place] = checked_message(read_message(raw, place.chat))
        if len(self._starts) > STARTS_MAX:
            del self._starts[next(iter(self._starts))]

    async def _receive(self, follower: Follower, client: WebClient, url: str) -> None:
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
                    await socket.close()  # now without a wait: releases the socket and ends the library's tasks

    async def _on_frame(self, follower: Follower, socket: _Socket, frame: Any) -> None:
        match frame:
            case {"type": "hello", "num_connections": int(count)} if count > 1:
                follower.connected(shared_for_s=SHARED_S)
            case {"type": "hello"}:
                follower.connected(shared_for_s=0.0)
            case {"type": "disconnect"}:
                socket.stale = True
            case {"envelope_id": envelope, "payload": {"type": "block_actions"} as payload} if (
                click := self._read_click(payload, partial(socket.acknowledge, envelope))
            ):
                follower.start_soon(self._clicks.handle, click)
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
            case {"payload": {"event": {"type": str(name)}}} | {"type": str(name)}:
                self.reception.ignore(f"event {name}")
        return None

    def _read_click(self, payload: Mapping[str, Any], acknowledge: Acknowledge) -> Click | None:
        match payload:
            case {
                "container": {"channel_id": str(chat), "message_ts": str(message)} as container,
                "user": {"id": str(user)},
                "actions": [{"action_id": str(data)}],
            }:
                thread = container.get("thread_ts")
                respond = partial(self._respond, acknowledge, Place(chat, None if thread == message else thread), user)
                return Click(chat=chat, message=message, sender=user, data=data, respond=respond)
        return None

    async def _respond(self, acknowledge: Acknowledge, place: Place, user: str, refusal: str | None) -> None:
        """Slack itself marks a click as failed if it is not acknowledged, so a refusal is shown first."""
        if refusal is not None:
            client = WebClient(self.api, self._token)
            await client.chat_postEphemeral(channel=place.chat, thread_ts=place.thread, user=user, text=refusal)
        await acknowledge()

    def _read(self, raw: dict[str, Any], chat: str) -> Message | None:
        return self.reception.admit(raw, partial(self._convert, raw, chat), key=f"{chat}:{raw.get('ts')}")

    def _convert(self, raw: dict[str, Any], chat: str) -> Message:
        subtype = raw.get("subtype") or ""
        if NOTICE.fullmatch(subtype) or raw.get("hidden"):
            raise Ignored(f"notice {subtype}")
        if raw.get("bot_id") or subtype == "bot_message" or raw.get("user") == self._user:
            raise Ignored("from a bot")
        text = raw.get("text", "")
        if self._mentions_only and not chat.startswith("D") and not re.search(rf"<@{self._user}[>|]", text):
            raise Ignored("no mention")
        return with_own_words(read_message(raw, chat), typed_text(raw), mention=rf"<@{self._user}(\|[^<>]*)?>")


class _Socket(SocketModeClient):  # type: ignore[misc]
    """One connection, whose frames are handled in order. The library would start a task for each."""

    def __init__(self, app_token: str, client: WebClient, *, on_frame: Callable[..., Any]) -> None:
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
