"""Receives Discord's messages and clicks from its gateway."""

from __future__ import annotations

import logging
import re
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Any

import anyio

from actonce.channels.api import Api
from actonce.channels.clicks import Click, Clicks
from actonce.channels.discord.client import Gateway, HttpClient
from actonce.channels.discord.interactions import Interaction
from actonce.channels.follower import Follower
from actonce.channels.messages import PARENT_CHATS, Message, Place
from actonce.channels.reception import Ignored, Reception
from actonce.channels.words import with_own_words
from actonce.core.errors import SinkError

log = logging.getLogger("actonce.sources")

EPOCH_MS = 1_420_070_400_000
"""Ids count milliseconds from here, above their lowest 22 bits."""
PAGE = 100
DIRECT_CHAT = 1
THREADS = (10, 11, 12)
"""Types of chats. The parent of any other is a category."""
NOTICES = frozenset({*range(1, 19), *range(20, 33), *range(36, 40), 44, 46})
"""Types of messages. Any other goes to the handler, so that a new one is not lost."""
STANDBY_DELAY_S = 1.0
"""A standby handles a click this much later, in case the following replica is gone."""
CONFIRM_S = 1.5
"""A click is confirmed this late even if it is not judged yet, because Discord shows it as failed after 3 s."""


class DiscordSource:
    """Discord as a `LiveService`."""

    def __init__(
        self, api: Api, token: str, *, reception: Reception, clicks: Clicks, mentions_only: bool, reads_content: bool
    ) -> None:
        self.api = api
        self.reception = reception
        self._clicks = clicks
        self._token = token
        self._mentions_only = mentions_only
        self._reads_content = reads_content
        self._user = ""
        self._roles: dict[str, str] = {}
        """The role that each guild has made for the bot. It has the bot's name, so people mention it by mistake."""
        self._parents: dict[str, str] = {}
        """The channel of each thread. A message does not name it."""

    async def listen(self, follower: Follower) -> None:
        """As `LiveService.listen`."""
        gateway = Gateway(
            self.api, self._token, reads_content=self._reads_content, follower=follower, on_event=self._on_event
        )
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
        client = HttpClient(self.api, self._token, is_patient=True)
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
        chat = await client.get_channel(place.chat)  # a history has no guild ids
        self._remember_threads([chat])
        guild = chat.get("guild_id")
        if guild is not None and guild not in self._roles and any(raw.get("mention_roles") for raw in found):
            self._remember_roles(guild, await client.get_roles(guild))
        is_direct = chat["type"] == DIRECT_CHAT
        return [message for raw in found if (message := self._read(raw, is_direct=is_direct)) is not None]

    async def complete(self, messages: list[Message]) -> list[Message]:
        """As `LiveService.complete`."""
        return messages

    def _on_event(self, follower: Follower, name: str | None, data: Any) -> None:
        match name, data:
            case "READY", {"user": {"id": str(user)}}:
                self._user = user
                follower.connected()
            case "RESUMED", _:
                follower.connected(is_resumed=True)
            case "GUILD_CREATE", dict():
                self._remember_roles(str(data.get("id")), data.get("roles"))
                self._remember_threads(data.get("threads"))
                for place, at_s in _activity(data):
                    follower.observe_activity(place, at_s)
            case "MESSAGE_CREATE", dict():
                message = self._read(data, is_direct="guild_id" not in data)
                if message is not None:
                    follower.heard(message)
            case "THREAD_CREATE" | "THREAD_UPDATE", _:
                self._remember_threads([data])
            case "THREAD_LIST_SYNC", {"threads": threads}:
                self._remember_threads(threads)
            case "THREAD_DELETE", {"id": str(thread)}:
                self._parents.pop(thread, None)
            case "GUILD_ROLE_CREATE", {"guild_id": str(guild), "role": role}:
                self._remember_roles(guild, [role])
            case "INTERACTION_CREATE", dict() if click := self._read_click(data):
                follower.start_soon(self._handle_click, click, 0.0 if follower.is_following else STANDBY_DELAY_S)
            case "INTERACTION_CREATE" | "MESSAGE_UPDATE" | "MESSAGE_DELETE", _:
                self.reception.ignore(f"event {name}")

    def _remember_roles(self, guild: str, roles: object) -> None:
        for role in roles if isinstance(roles, list) else ():
            match role:
                case {"id": str(key), "tags": {"bot_id": self._user}}:
                    self._roles[guild] = key

    def _remember_threads(self, chats: object) -> None:
        for chat in chats if isinstance(chats, list) else ():
            match chat:
                case {"id": str(thread), "parent_id": str(parent), "type": int(kind)} if kind in THREADS:
                    self._parents[thread] = parent

    def _read_click(self, interaction: dict[str, Any]) -> Click | None:
        match interaction, interaction.get("member") or interaction:
            case (
                {
                    "id": str(key),
                    "token": str(token),
                    "message": {"id": str(message), "channel_id": str(chat)},
                    "data": {"custom_id": str(data)},
                },
                {"user": {"id": str(user)}},
            ):
                client = HttpClient(self.api, self._token)
                application = str(interaction.get("application_id"))
                respond = Interaction(client, key=key, token=token, application=application).respond
                return Click(chat=chat, message=message, sender=user, data=data, respond=respond)
        return None

    async def _handle_click(self, click: Click, delay_s: float) -> None:
        async def confirm_in_time() -> None:
            await anyio.sleep(CONFIRM_S)
            with suppress(SinkError):
                await click.respond(None)

        async with anyio.create_task_group() as group:
            group.start_soon(confirm_in_time)
            await anyio.sleep(delay_s)
            await self._clicks.handle(click)
            group.cancel_scope.cancel()

    def _read(self, raw: dict[str, Any], *, is_direct: bool) -> Message | None:
        return self.reception.admit(raw, partial(self._convert, raw, is_direct=is_direct), key=str(raw.get("id")))

    def _convert(self, raw: dict[str, Any], *, is_direct: bool) -> Message:
        if raw["type"] in NOTICES:
            raise Ignored(f"notice {raw['type']}")
        if raw["author"].get("bot") or raw["author"]["id"] == self._user:
            raise Ignored("from a bot")
        if self._mentions_only and not is_direct:
            self._check_mention(raw)
        forwarded = [snapshot["message"] for snapshot in raw.get("message_snapshots") or ()]
        parent = self._parents.get(raw["channel_id"])
        message = Message(
            id=raw["id"],
            chat=raw["channel_id"],
            sender=raw["author"]["id"],
            text="\n".join(one["content"] for one in (raw, *forwarded) if one.get("content")),
            sent_s=_time_s(raw["id"]),
            raw=raw if parent is None else raw | {PARENT_CHATS: [parent]},
        )
        roles = [f"&{role}" for role in raw.get("mention_roles", ()) if role in self._roles.values()]
        names = "|".join(map(re.escape, [self._user, *roles]))
        return with_own_words(message, raw.get("content") or "", mention=f"<@!?({names})>")

    def _check_mention(self, raw: dict[str, Any]) -> None:
        if any(user["id"] == self._user for user in raw.get("mentions", ())):
            return
        if not any(role in self._roles.values() for role in raw.get("mention_roles", ())):
            raise Ignored("no mention")
        if not raw.get("content"):
            advice = "mention the bot itself, or turn on the Message Content intent and pass message_content=True"
            log.warning("Discord hid the text of message %a, which mentions the bot's role: %s", raw["id"], advice)
            raise Ignored("role mention without content")


def _activity(guild: dict[str, Any]) -> Iterator[tuple[Place, float]]:
    """Each chat of a guild that has a message, with the time of its last one."""
    for chats in (guild.get("channels"), guild.get("threads")):
        for chat in chats if isinstance(chats, list) else ():
            match chat:
                case {"id": str(key), "last_message_id": str(last)} if re.fullmatch("[0-9]{1,20}", last):
                    yield Place(key), _time_s(last)


def _time_s(snowflake: str | int) -> float:
    return ((int(snowflake) >> 22) + EPOCH_MS) / 1000
