"""Discord bots (https://discord.com/developers/docs), on discord.py.

Every session of a bot hears every message, and a new session gets none of the earlier ones. Each replica keeps a
session, so a takeover needs no IDENTIFY and the standbys know which chats were active: see `follower`. A message's
nonce is a digest of its key, by which Discord rejects a repeat for a few minutes.
"""

from __future__ import annotations

import json
import re
import warnings
from collections.abc import Iterator
from functools import partial
from hashlib import blake2b
from typing import Any

import anyio

from actonce.channels.api import Api, RateLimited, checked_token
from actonce.channels.channel import Channel
from actonce.channels.follower import Follower, declare_follower
from actonce.channels.messages import Message, Place, Post, checked_message, skipping_malformed
from actonce.channels.sink import ChatSink
from actonce.core.durations import Duration
from actonce.core.errors import SinkRefused
from actonce.core.extras import needs_extra
from actonce.core.limit_headers import exhausted_s
from actonce.core.naming import parse_duration_s
from actonce.core.sink import Gate
from actonce.model.agent import Agent
from actonce.sinks.sink import no_gate
from actonce_crdt import Json

with needs_extra("discord"), warnings.catch_warnings():
    warnings.filterwarnings("ignore", "'audioop' is deprecated", DeprecationWarning)  # for voice, which is not used
    import aiohttp
    import discord
    from discord.gateway import DiscordWebSocket
    from discord.http import HTTPClient, Route, handle_message_parameters

__all__ = ["Discord"]

EPOCH_MS = 1_420_070_400_000
"""Ids count milliseconds from here, above their lowest 22 bits."""
PAGE = 100
IDENTIFY_RESERVE = 50
"""No session starts once only this many of the day's starts remain. At 0, Discord resets the bot's token."""
DIRECT_CHAT = 1
MESSAGE_TYPES = (0, 19)
"""Plain messages and replies. Others are notices."""
MARKUP = re.compile(r"(?P<url>https?://[^\s\\*~`|<>\[\]]+)|[\\*_~`|<>\[\]]|(?<!\S)[#-]")


class Discord(Channel):
    """A Discord bot as the source and sink of an agent.

    Args:
        token: the bot token.
        mentions_only: outside direct messages, handle only those that mention the bot. False needs the privileged
            Message Content intent.
        name: of the sink, the source and the kind of task.
        timeout: limit for one request. After a crash, a message is sent again with the same nonce this much later.
        proxy: as for `HttpSink`.
        api_url: the base of the HTTP API, which also names the gateway.
    """

    def __init__(
        self,
        agent: Agent,
        token: str,
        *,
        mentions_only: bool = True,
        name: str = "discord",
        timeout: Duration = "10s",
        proxy: str | None = None,
        api_url: str = "https://discord.com/api/v10",
    ) -> None:
        token = checked_token(token, what="the Discord token")
        timeout_s = parse_duration_s(timeout)
        api = Api(api_url, service="Discord", tokens=[token], timeout_s=timeout_s, proxy=proxy, keeps=True)
        self._source = DiscordSource(api, token, mentions_only=mentions_only)
        super().__init__(agent, name=name, sink=DiscordSink(api, token))

    def escape(self, text: str) -> str:
        """Quote text inside a message that is sent with `markup=True`, which is Discord's Markdown."""
        return _escape(text)

    def _declare_source(self, *, guard: str) -> None:
        declare_follower(self._agent, self._source, name=self.name, guard=guard)


class DiscordSink(ChatSink):
    """Creates messages with an enforced nonce."""

    dedupe_window_s = 120.0
    """Discord says "the past few minutes"."""
    size_max = 2000

    def __init__(self, api: Api, token: str) -> None:
        super().__init__(api)
        self._token = token

    def render(self, text: str, *, markup: bool) -> str:
        """As `ChatSink.render`."""
        return text if markup else _escape(text)

    async def _send(self, post: Post, key: str, gate: Gate) -> Json:
        chat = str(post.thread or post.chat)
        if not (chat.isascii() and chat.isdigit()):
            raise SinkRefused(f"give the Discord channel's id, a number, not {chat!r}", permanent=True)
        options = {}
        if post.reply_to is not None:
            options["message_reference"] = {"message_id": str(post.reply_to), "fail_if_not_exists": False}
        parameters = handle_message_parameters(
            self.render(post.text, markup=post.markup),
            nonce=blake2b(key.encode(errors="surrogatepass"), digest_size=12).hexdigest(),
            allowed_mentions=discord.AllowedMentions(
                everyone=False, roles=False, users=post.markup, replied_user=False
            ),
            flags=discord.MessageFlags(suppress_embeds=not post.markup),
            **options,
        )
        client = _HttpClient(self.api, self._token, gate=gate)
        sent = await client.send_message(chat, params=parameters)
        if client.exhausted_s:
            self._pause(str(post.chat), client.exhausted_s)
        return {"chat": chat, "id": sent["id"]}


class DiscordSource:
    """Discord as a `LiveService`."""

    def __init__(self, api: Api, token: str, *, mentions_only: bool) -> None:
        self.api = api
        self._token = token
        self._mentions_only = mentions_only
        self._user = ""

    async def listen(self, follower: Follower) -> None:
        """As `LiveService.listen`."""
        intents = discord.Intents(guilds=True, messages=True, message_content=not self._mentions_only)
        gateway = _Gateway(self.api, self._token, intents=intents, follower=follower, on_event=self._on_event)
        try:
            await gateway.start(self._token)
        finally:
            try:
                with anyio.move_on_after(2, shield=True):
                    await gateway.close_socket()
                with anyio.move_on_after(2, shield=True):
                    await gateway.close()
            finally:  # `close` may hang on a dead connection, or be cancelled by a replica that stops
                with anyio.move_on_after(2, shield=True):
                    await gateway.http.close()

    async def history(self, place: Place, *, after_s: float, until_s: float) -> list[Message]:
        """As `LiveService.history`."""
        client = _HttpClient(self.api, self._token, is_patient=True)
        after = max(0, int(after_s * 1000) - EPOCH_MS) << 22
        found: list[dict[str, Any]] = []
        while True:
            page = await client.logs_from(place.chat, PAGE, after=after)
            found += [raw for raw in page if _time_s(raw["id"]) <= until_s]
            after = max((int(raw["id"]) for raw in page), default=after)
            if len(page) < PAGE or _time_s(after) > until_s:
                break
        if not found:
            return []
        is_direct = (await client.get_channel(place.chat))["type"] == DIRECT_CHAT  # a history has no guild ids
        return [message for raw in found if (message := self._read(raw, is_direct=is_direct)) is not None]

    def _on_event(self, follower: Follower, name: str | None, data: Any) -> None:
        match name, data:
            case "READY", {"user": {"id": str(user)}}:
                self._user = user
                follower.connected()
            case "RESUMED", _:
                follower.connected(is_resumed=True)
            case "GUILD_CREATE", dict():
                for place, at_s in _activity(data):
                    follower.note_activity(place, at_s)
            case "MESSAGE_CREATE", dict():
                message = self._read(data, is_direct="guild_id" not in data)
                if message is not None:
                    follower.heard(message)

    def _read(self, raw: dict[str, Any], *, is_direct: bool) -> Message | None:
        with skipping_malformed("Discord"):
            message = self._convert(raw, is_direct=is_direct)
            return message and checked_message(message)
        return None

    def _convert(self, raw: dict[str, Any], *, is_direct: bool) -> Message | None:
        if raw["type"] not in MESSAGE_TYPES or raw["author"].get("bot") or raw["author"]["id"] == self._user:
            return None
        is_mentioned = any(user["id"] == self._user for user in raw.get("mentions", ()))
        if self._mentions_only and not is_direct and not is_mentioned:
            return None
        return Message(
            id=raw["id"],
            chat=raw["channel_id"],
            sender=raw["author"]["id"],
            text=raw.get("content", ""),
            sent_s=_time_s(raw["id"]),
            raw=raw,
        )


class _HttpClient(HTTPClient):  # type: ignore[misc]
    """The library's client on `Api`, without its resends after a 5xx or a reset.

    Args:
        is_patient: wait out rate limits. Only for reads.
    """

    def __init__(self, api: Api, token: str, *, gate: Gate = no_gate, is_patient: bool = False) -> None:
        super().__init__(loop=None)
        self._api = api
        self._headers = {"Authorization": f"Bot {token}", "User-Agent": self.user_agent}
        self._gate = gate
        self._is_patient = is_patient
        self.exhausted_s: float | None = None
        """How long the last response said that its rate limit is used up."""

    async def request(self, route: Any, **options: Any) -> Any:
        url = self._api.url + route.url.removeprefix(Route.BASE)
        given = {name: options[name] for name in ("json", "params") if name in options}
        while True:
            if self._is_patient and self.exhausted_s:
                await anyio.sleep(self.exhausted_s)
            try:
                response = await self._api.request(route.method, url, gate=self._gate, headers=self._headers, **given)
            except RateLimited as limited:
                if not self._is_patient:
                    raise
                self.exhausted_s = limited.wait_s
            else:
                self.exhausted_s = exhausted_s(response.headers)
                return response.json


class _Gateway(discord.Client):  # type: ignore[misc]
    """The library's gateway client, which sends heartbeats and resumes sessions."""

    def __init__(self, api: Api, token: str, *, intents: Any, follower: Follower, on_event: Any) -> None:
        super().__init__(
            intents=intents,
            enable_debug_events=True,  # for the events as Discord sends them
            max_messages=None,
            proxy=None if api.proxy is None else api.proxy.url,
        )
        self._follower = follower
        self._on_gateway_event = on_event
        self._rest = _HttpClient(api, token, is_patient=True)
        # The library's addresses are global to the process, so they are replaced on this client alone.
        self.http.request = self._rest.request
        self.http.ws_connect = partial(self._open_socket, self.http.ws_connect)
        self._newest_socket: Any = None
        self._connection._update_references = self._track_socket  # the library needs this only for voice

    async def close_socket(self, code: int = 1000) -> None:
        """End the socket and its heartbeat thread. The library's `close` skips one that is broken or not identified."""
        if self._newest_socket is not None:
            await self._newest_socket.close(code)

    def _track_socket(self, socket: Any) -> None:
        self._newest_socket = socket

    def dispatch(self, event: str, /, *arguments: Any, **options: Any) -> None:
        """Handle events at once, and so in order. The library would start a task for each."""
        if event == "socket_raw_receive":
            frame = json.loads(arguments[0])
            self._on_gateway_event(self._follower, frame.get("t"), frame.get("d"))
        elif event == "disconnect":
            self._follower.disconnected()

    async def before_identify_hook(self, shard_id: int | None, *, initial: bool = False) -> None:
        await super().before_identify_hook(shard_id, initial=initial)
        limit = (await self._rest.request(Route("GET", "/gateway/bot")))["session_start_limit"]
        if limit["remaining"] <= IDENTIFY_RESERVE:
            raise GatewayUnavailable(
                f"the Discord bot may start only {limit['remaining']} more sessions before its token is reset, so none "
                f"is started for {limit['reset_after'] / 60_000:.0f} minutes; look for a replica that keeps restarting"
            )

    async def _open_socket(self, connect: Any, url: str, **options: Any) -> Any:
        with anyio.move_on_after(2):
            await self.close_socket(4000)  # unlike 1000, this code keeps the session for a resume
        address, _, query = url.partition("?")
        if address.rstrip("/") == str(DiscordWebSocket.DEFAULT_GATEWAY).rstrip("/"):
            address = (await self._rest.request(Route("GET", "/gateway/bot")))["url"]
        try:
            return await connect(f"{address}?{query}", **options)
        except (aiohttp.ClientError, OSError) as error:
            if self.ws is None:  # the library can retry only once it has had a connection
                raise GatewayUnavailable(f"no connection to Discord's gateway: {error}") from None
            raise


class GatewayUnavailable(Exception):
    """Ends the listener, which is restarted with backoff. It is no OSError, since the library retries those itself."""


def _activity(guild: dict[str, Any]) -> Iterator[tuple[Place, float]]:
    """Each chat of a guild that has a message, with the time of its last one."""
    for chats in (guild.get("channels"), guild.get("threads")):
        for chat in chats if isinstance(chats, list) else ():
            match chat:
                case {"id": str(key), "last_message_id": str(last)} if re.fullmatch("[0-9]{1,20}", last):
                    yield Place(key), _time_s(last)


def _time_s(snowflake: str | int) -> float:
    return ((int(snowflake) >> 22) + EPOCH_MS) / 1000


def _escape(text: str) -> str:
    """The library's `escape_markdown` leaves everything between two masked links unescaped."""
    return MARKUP.sub(lambda found: found["url"] or f"\\{found[0]}", text)
