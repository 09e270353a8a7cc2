"""The listener of a `Matrix` channel: each event becomes a task or a dead letter, or is counted as ignored."""

from __future__ import annotations

import json
import logging
import re
from collections.abc import Mapping
from contextlib import aclosing
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from actonce.channels.attachments import attachments_in
from actonce.channels.matrix.homeserver import is_id, part
from actonce.channels.matrix.plain_text import links_in
from actonce.channels.matrix.rooms import (
    ANSWER_S,
    CREATE,
    ENCRYPTED,
    MEMBER,
    MESSAGE,
    NOTICE,
    TOMBSTONE,
    VERIFICATION,
    MatrixRooms,
    list_of,
    part_of,
    room_key,
)
from actonce.channels.matrix.sink import KEY_FIELD
from actonce.channels.matrix.upgrades import UPGRADES_MAX, predecessor, predecessor_in
from actonce.channels.messages import FORMER_CHAT, PARENT_CHATS, Message
from actonce.channels.reception import Ignored, Reception
from actonce.channels.words import with_own_words
from actonce.core.errors import PayloadInvalid, PayloadTooLarge
from actonce.features.sources.listeners import submit_dead_letter
from actonce.features.sources.state import read_field, write_field

log = logging.getLogger("actonce.matrix")

NOTICES = (
    "m.reaction",
    "m.room.redaction",
    "m.call.",
    "m.rtc.",
    "m.key.verification.",
    "io.element.call.",
    "org.matrix.msc4075.",
    "org.matrix.dummy_event",
)
"""Prefixes of event types. Any other goes to the handler, so that a new one is not lost."""
FIELDS = ("type", "event_id", "sender", "origin_server_ts", "content")
"""Others differ between replicas. Or the sender's server made them up, and `Message` might give them a meaning."""
PILL = "https://matrix.to/#/"
"""With a user's id, the link of a mention."""
REPLY_FALLBACK = re.compile(r"\A> (\* )?<@.*\n(>.*\n)*\n?")
"""The quote that older clients put before a reply."""


class MatrixSource(MatrixRooms):
    """One run of the listener on one replica."""

    _event_filter: Mapping[str, Any] = {}

    def __init__(
        self,
        homeserver: str,
        token: str,
        *,
        reception: Reception,
        accept_invites: bool,
        backlog_s: float,
        proxy: str | None,
    ) -> None:
        super().__init__(
            homeserver, token, accept_invites=accept_invites, backlog_s=backlog_s, proxy=proxy, ordered=True
        )
        self._reception = reception
        self._user = ""
        self._upgrades = f"{reception.ctx.name}-upgrades"
        """Names a map in memory, from a room to its successor. A room that was upgraded unseen stays a chat apart."""
        self._predecessors: dict[str, str | None] = {}
        self._servers: dict[str, str] = {}
        """For each successor, a server that is in it."""

    async def listen(self) -> None:
        """Submit each message to the kind that has the source's name."""
        ctx = self._reception.ctx
        async with aclosing(self._follow(Path(f"{ctx.replica}.{ctx.name}-position"))) as events:
            async for room, event, _ in events:
                raw = {name: event.get(name) for name in FIELDS} if isinstance(event, dict) else event
                await self._follow_upgrade(room, event)
                former = await self._former_rooms(room)
                message = self._reception.admit(raw, partial(self._convert, room, event, raw, former))
                if message is not None:
                    await self._submit(message)
                await self._reception.submit_malformed()

    async def _follow_upgrade(self, room: str, event: Any) -> None:
        new = part_of(event, "content").get("replacement_room", "")
        if not is_id(new, "!") or event.get("type") != TOMBSTONE or event.get("state_key") != "":
            return
        await write_field(self._reception.ctx, self._upgrades, room_key({"room": room}), new)
        log.warning("room %s is replaced by %s; if the bot does not join that, invite it", room, new)
        if self._accept_invites:
            self._servers[new] = str(event.get("sender")).partition(":")[2]
            self._invited.setdefault(new, 0)

    def _join_path(self, room: str) -> str:
        if room not in self._servers:
            return super()._join_path(room)
        server = part(self._servers[room])
        return f"/join/{part(room)}?via={server}&server_name={server}"  # the latter before Matrix 1.12

    async def _former_rooms(self, room: str) -> list[str]:
        """The rooms that this one has replaced, newest first."""
        found: list[str] = []
        while len(found) < UPGRADES_MAX:
            if room not in self._predecessors:
                self._predecessors[room] = await predecessor(self._server, room, ANSWER_S)
            old = self._predecessors[room]
            if old is None or not await self._is_upgrade(old, room):
                break
            found.append(old)
            room = old
        return found

    async def _is_upgrade(self, old: str, new: str) -> bool:
        return bool(await read_field(self._reception.ctx, self._upgrades, room_key({"room": old})) == new)

    async def _is_to_successor(self, room: str, invite: object) -> bool:
        """A private room's successor takes an invitation, which may come from an admin whom `allow=` does not name."""
        for event in list_of(part_of(invite, "invite_state"), "events"):
            if (old := predecessor_in(part_of(event, "content"))) and event.get("type") == CREATE:
                return await self._is_upgrade(old, room)
        return False

    async def _submit(self, message: Message) -> None:
        ctx = self._reception.ctx
        try:
            await ctx.submit(ctx.name, message, key=message.id)
        except (PayloadInvalid, PayloadTooLarge) as error:  # a restart of the listener would count the batch twice
            await submit_dead_letter(ctx, kind=ctx.name, key=message.id, item=ascii(message), reason=str(error))

    async def _connect(self) -> str:
        """Also read the open invitations: a sync reports each only once, and `allow=` may have changed since."""
        self._user = await super()._connect()
        if self._since is not None and self._accept_invites:
            nothing = {"types": [], "not_types": [self._since]}  # Synapse answers an equal request from a cache
            room = dict.fromkeys(("timeline", "state", "ephemeral", "account_data"), nothing)
            wanted = json.dumps({"room": room, "presence": nothing, "account_data": nothing})
            batch = await self._get("/sync", {"filter": wanted, "set_presence": "offline", "timeout": 0})
            await self._join(part_of(part_of(batch, "rooms"), "invite"))
        return self._user

    async def _join(self, invites: Mapping[str, Any]) -> None:
        allowed = {
            room: invite
            for room, invite in invites.items()
            if await self._is_to_successor(room, invite)
            or self._reception.admit(room, partial(self._read_invite, room, invite))
        }
        await self._reception.submit_malformed()
        await super()._join(allowed)

    def _read_invite(self, room: str, invite: object) -> Message:
        """An invitation, as `allow=` sees it. The homeserver puts its own event after those that the inviter sent."""
        if not self._accept_invites:
            raise Ignored("invitation")
        for event in reversed(list_of(part_of(invite, "invite_state"), "events")):
            if event["type"] == MEMBER and event["state_key"] == self._user:
                raw = {name: event.get(name) for name in FIELDS}
                return Message(id="", chat=room, sender=event["sender"], raw=raw)
        return Message(id="", chat=room)

    def _convert(self, room: str, event: Any, raw: dict[str, Any], former: list[str]) -> Message:
        self._warn_if_encrypted(room, event)
        if reason := self._reason_to_ignore(event):
            raise Ignored(reason)
        if not (is_id(raw["event_id"], "$") and is_id(raw["sender"], "@") and is_id(room, "!")):
            raise ValueError("an id is invalid")
        relation = part_of(raw["content"], "m.relates_to")
        links = links_in(str(raw["content"].get("formatted_body", "")))
        message = Message(
            id=raw["event_id"],
            chat=room,
            thread=relation.get("event_id") if relation.get("rel_type") == "m.thread" else None,
            sender=raw["sender"],
            text=_linked(_text(raw), links),
            sent_s=raw["origin_server_ts"] / 1000,
            raw=raw | {FORMER_CHAT: former[-1], PARENT_CHATS: former} if former else raw,
        )
        pills = [label for label, url in links if label and unquote(url).partition("?")[0] == PILL + self._user]
        names = "|".join(map(re.escape, [self._user, *pills[:1], self._user.partition(":")[0]]))
        return with_own_words(message, message.text, mention=rf"(?<!\S)({names})(?!:?\w)")

    def _reason_to_ignore(self, event: Any) -> str | None:
        kind = event["type"]
        content = event["content"]
        relation = part_of(content, "m.relates_to").get("rel_type")
        is_update = kind != MESSAGE and relation in ("m.reference", "m.annotation")  # such as a vote in a poll
        if "state_key" in event or kind.startswith(NOTICES) or is_update:
            return f"notice {kind}" if kind.isprintable() else "notice"
        if content.get("msgtype") == VERIFICATION:
            return f"notice {VERIFICATION}"
        if event["sender"] == self._user or content.get("msgtype") == NOTICE or KEY_FIELD in content:
            return "from a bot"
        if kind == ENCRYPTED:
            return "encrypted"
        if relation == "m.replace":
            return "edit"
        if not content:
            return "redacted"
        return "too old" if self._is_old(event) else None


def _text(raw: dict[str, Any]) -> str:
    """The body of a file is its name, unless `filename` gives another."""
    content = raw["content"]
    body: str = content.get("body", "")
    if "m.in_reply_to" in part_of(content, "m.relates_to"):
        body = REPLY_FALLBACK.sub("", body)
    return "" if attachments_in(raw) and content.get("filename", body) == body else body


def _linked(text: str, links: list[tuple[str, str]]) -> str:
    """Some clients and bridges leave the URL of a labelled link out of the body."""
    linked = ""
    rest = text
    for label, url in links:
        if url not in text and not unquote(url).startswith(f"{PILL}@"):
            before, found, rest = rest.partition(label) if label else (rest, "", "")
            linked += f"{before}{found} ({url})"
    return linked + rest
