"""The Matrix source: each replica reads room messages with `/sync`, from its own position (section 6.4).

Every replica listens separately. The event id is the same for all of them, so each message becomes one task:

    @agent.source
    async def room(ctx):
        async for message in rooms.messages(f"{ctx.replica}.position"):
            await ctx.submit("reply", message, key=message["id"])
"""

from __future__ import annotations

import hashlib
import json
import logging
import os
from collections.abc import AsyncGenerator, AsyncIterator, Collection, Iterable, Mapping
from contextlib import aclosing
from pathlib import Path
from typing import Any

import anyio
import anyio.to_thread

from actonce.channels.matrix.homeserver import Homeserver, MatrixError, TooLong, is_id, part, plain
from actonce.core.durations import Duration
from actonce.core.errors import ConfigError
from actonce.core.files import anchored, sync_file
from actonce.core.naming import as_seconds
from actonce.core.settings import KEY_BYTES_MAX
from actonce.core.text_files import NotText, decode, strip_padding
from actonce_crdt import Json
from actonce_transports.files import read_file

log = logging.getLogger("actonce.matrix")

POLL_S = 30.0
"""How long the server may wait for something to tell us."""
ANSWER_S = 30.0
"""How long any answer may take, beyond that."""
JOIN_S = 2.0
"""The same for joining a room: nothing is heard meanwhile. The server goes on by itself, which may take it a minute."""
JOINS_MAX = 5
"""So often is a room tried whose server does not answer, or fails."""
LIMIT_WAIT_S = 5.0
"""After "too many requests" that does not say for how long."""
BACKLOG_S = 86_400.0
PAGE = 100
POSITION_BYTES_MAX = 4096
MESSAGE = "m.room.message"
NOTICE = "m.notice"
VERIFICATION = "m.key.verification.request"
ENCRYPTED = "m.room.encrypted"
MEMBER = "m.room.member"
CREATE = "m.room.create"
TOMBSTONE = "m.room.tombstone"
WANTED = [MESSAGE, ENCRYPTED, MEMBER]


Message = dict[str, Any]
"""A message from another user in a room. It is JSON-like, so it can be used directly as a payload.

    room     id of the room
    id       the event id: unique among all rooms of all servers, so it is what to submit as the key
    sender   as `@alice:server`
    at_ms    unix milliseconds, by the clock of the sender's server
    type     the msgtype: `m.text`, `m.image`, `m.emote`, ...
    text     the `body`: what a client shows that does not know the type
"""


class MatrixRooms:
    """Reads other users' messages from the rooms of an account.

    It skips the account's own messages; notices (`m.notice`), which bots answer with, so that bots never answer each
    other; edits; requests for key verification; messages from before the account was invited, or else joined; messages
    whose id is too long for a task key; and encrypted messages, which cannot be read (a warning is logged for the first
    one in each room).

    Args:
        homeserver: its URL, such as `https://matrix.example`.
        token: an access token of the listening account.
        rooms: ids of the rooms to read; None for all of the account's rooms.
        accept_invites: join any room that the account is invited to. If the room's server fails, it is tried five
            times.
        backlog_s: skip messages that are older than this on arrival, by the server's clock. It must be shorter than the
            task retention, or a forgotten task would run again.
        proxy: as for `HttpSink`.
        ordered: yield the messages of each room oldest first, as conversations need them. Otherwise, those that were
            missed during an outage come newest first, and are not held in memory.
    """

    _event_filter: Mapping[str, Any] = {"types": WANTED}

    def __init__(
        self,
        homeserver: str,
        token: str,
        *,
        rooms: Collection[str] | None = None,
        accept_invites: bool = False,
        backlog_s: Duration = BACKLOG_S,
        proxy: str | None = None,
        ordered: bool = False,
    ) -> None:
        if isinstance(rooms, str):
            raise ConfigError("rooms is a list of ids of rooms, not one text")
        for room in rooms or ():
            if not is_id(room, "!"):
                raise ConfigError(
                    f"{room!r} is not the id of a room: that begins with '!', and an alias (#name) is not one"
                )
        self._server = Homeserver(homeserver, token, proxy=proxy)
        self._rooms = rooms
        self._accept_invites = accept_invites
        self._backlog_s = as_seconds(backlog_s, name="backlog_s")
        self._ordered = ordered
        self._since: str | None = None
        self._unreadable: set[str] = set()
        self._invited: dict[str, int] = {}
        """Rooms that we have yet to join -> how often that failed: a sync tells of each once."""

    async def messages(self, position: str | os.PathLike[str] | None = None) -> AsyncGenerator[Message]:
        """Yield messages forever. Asking for the next one acknowledges all earlier ones.

        The first call starts with messages that arrive from now on. A later call continues where the last one stopped,
        so an unacknowledged message is yielded again; across processes this needs a `position`.

        Args:
            position: a file, private to this replica, in which the sync position is stored.

        Raises:
            MatrixError: the server failed, or does not know the token. Call again later.
        """
        async with aclosing(self._follow(None if position is None else Path(position))) as events:
            async for room, event, me in events:
                message = self._message(room, event, me)
                if message is not None:
                    yield message

    async def _follow(self, file: Path | None) -> AsyncGenerator[tuple[str, Any, str]]:
        """As `messages`, but yield every event, between the ids of its room and of this account."""
        file = None if file is None else anchored(file).absolute()
        if self._since is None and file is not None:
            self._since = read_position(file)
        try:
            me = await self._connect()
            while True:
                batch = await self._sync()
                rooms = part_of(batch, "rooms")
                if self._since is not None:
                    for room, news in sorted(part_of(rooms, "join").items(), key=_replaced_first):
                        async for event in self._events(room, part_of(news, "timeline"), self._since, me):
                            yield room, event, me
                await self._join(part_of(rooms, "invite"))
                self._since = position_in(batch)
                if file is not None:
                    await anyio.to_thread.run_sync(write_position, file, self._since)
        finally:
            with anyio.CancelScope(shield=True):
                await self._server.aclose()

    async def _connect(self) -> str:
        """Prepare for the first sync, and return the id of this account."""
        return await self._server.user(ANSWER_S)

    async def _sync(self, page: int = PAGE) -> Mapping[str, Any]:
        """What is new since our position, up to `page` events of each room; without one, nothing but where we are."""
        nothing: dict[str, Any] = {"types": []}
        timeline = {**self._event_filter, "limit": page if self._since is not None else 1}
        scope = {"rooms": list(self._rooms)} if self._rooms is not None and not self._accept_invites else {}
        room = {"timeline": timeline, "state": nothing, "ephemeral": nothing, "account_data": nothing, **scope}
        params: dict[str, str | int] = {
            "filter": json.dumps({"room": room, "presence": nothing, "account_data": nothing}),
            "set_presence": "offline",
            "timeout": int(POLL_S * 1000),
        }
        if self._since is None:
            return await self._get("/sync", {**params, "timeout": 0})
        try:
            return await self._get("/sync", {**params, "since": self._since})
        except TooLong:
            if page == 1:
                raise
        return await self._sync(1)  # what that leaves out is fetched room by room

    async def _events(self, room: str, timeline: Mapping[str, Any], since: str, me: str) -> AsyncIterator[Any]:
        """Those of the timeline; before them, what the server left out. Nothing from before we were invited."""
        missed: list[Any] = []
        events = list_of(timeline, "events")
        joined = [number for number, event in enumerate(events) if is_joining(event, me)]
        joining = events[joined[-1]] if joined else None
        if timeline.get("limited") is True and not joined:
            async with aclosing(self._backwards(room, timeline.get("prev_batch"), to=since)) as earlier:
                async for event in earlier:
                    if is_joining(event, me):
                        joining = event
                        break
                    if self._ordered:
                        missed.append(event)
                    else:
                        yield event
        if _past_membership(joining) == "invite":
            missed += await self._while_invited(room, timeline, me)
        for event in (*reversed(missed), *events[joined[-1] if joined else 0 :]):
            yield event

    async def _while_invited(self, room: str, timeline: Mapping[str, Any], me: str) -> list[Any]:
        """The events between our invitation and our join, newest first. A client makes a room for the first message."""
        found: list[Any] | None = None
        known = reversed(list_of(timeline, "events"))
        async with aclosing(self._backwards(room, timeline.get("prev_batch"), first=known)) as earlier:
            async for event in earlier:
                if found is None:
                    found = [] if is_joining(event, me) else None
                elif _membership(event, me) is not None and _past_membership(event) != "invite":
                    return found
                else:
                    found.append(event)
        log.warning("room %s: the invitation is not in its recent history, so all before the join is skipped", room)
        return []

    async def _backwards(
        self, room: str, start: object, *, first: Iterable[Any] = (), **bounds: str
    ) -> AsyncGenerator[Any]:
        """After `first`, the events before a position, newest first."""
        for event in first:
            yield event
        params: dict[str, str | int] = {"dir": "b", "limit": PAGE, "filter": json.dumps(self._event_filter), **bounds}
        while isinstance(start, str):
            page = await self._get(f"/rooms/{part(room)}/messages", {**params, "from": start})
            start = page.get("end") if page.get("end") != start else None
            chunk = list_of(page, "chunk")
            if chunk and all(map(self._is_old, chunk)):
                break  # some servers go on to the beginning of the room, whatever `to` says
            for event in chunk:
                yield event

    def _message(self, room: str, event: Any, me: str) -> Message | None:
        """Convert an event to a message, or None if it is not one. The event is untrusted input."""
        if not isinstance(event, Mapping) or (self._rooms is not None and room not in self._rooms):
            return None
        content, at_ms, event_id, sender = (
            part_of(event, "content"),
            *(event.get(name) for name in ("origin_server_ts", "event_id", "sender")),
        )
        kind = content.get("msgtype")
        text = content.get("body")
        self._warn_if_encrypted(room, event)
        if event.get("type") != MESSAGE or sender == me or kind in (NOTICE, VERIFICATION):
            return None
        if part_of(content, "m.relates_to").get("rel_type") == "m.replace":  # an edit
            return None
        if not (isinstance(kind, str) and isinstance(text, str) and isinstance(at_ms, int) and 0 <= at_ms < 2**53):
            return None
        if not (is_id(event_id, "$") and is_id(sender, "@") and is_id(room, "!")) or self._is_old(event):
            return None
        if len(str(event_id).encode()) > KEY_BYTES_MAX:  # no key of a task: it would come again and again
            return None
        return {
            "room": room,
            "id": event_id,
            "sender": sender,
            "at_ms": at_ms,
            "type": plain(kind),
            "text": plain(text),
        }

    def _warn_if_encrypted(self, room: str, event: Mapping[str, Any]) -> None:
        if event.get("type") == ENCRYPTED and room not in self._unreadable:
            self._unreadable.add(room)
            log.warning("room %s is encrypted: its messages cannot be read", room)

    def _is_old(self, event: Any) -> bool:
        at_ms = event.get("origin_server_ts") if isinstance(event, Mapping) else None
        now_ms = self._server.answered_ms
        return isinstance(at_ms, int) and now_ms is not None and at_ms < now_ms - 1000 * self._backlog_s

    async def _join(self, invites: Mapping[str, Any]) -> None:
        """Accept invitations. One replica's join is enough, and a second one changes nothing."""
        if self._accept_invites:
            rooms = [room for room in invites if self._rooms is None or room in self._rooms]
            self._invited = dict.fromkeys(rooms, 0) | self._invited
        for failures, room in sorted((failures, room) for room, failures in self._invited.items()):
            try:
                await self._server.post(self._join_path(room), {}, JOIN_S)
            except MatrixError as error:
                # A server that is busy or restarts is asked after the next sync: to wait here would be to hear nothing.
                if error.is_limit:
                    break
                self._invited[room] = failures + 1
                if (error.status == 0 or error.status >= 500) and failures + 1 < JOINS_MAX:
                    break
                # Somebody may invite us to a room that nobody can join.
                log.warning("the invitation to %s cannot be accepted: %s", room, error.reason)
            del self._invited[room]

    def _join_path(self, room: str) -> str:
        return f"/rooms/{part(room)}/join"

    async def _get(self, path: str, params: Mapping[str, str | int]) -> Mapping[str, Any]:
        """Waits as long as the server asks for."""
        while True:
            try:
                return await self._server.get(path, params, POLL_S + ANSWER_S)
            except MatrixError as error:
                if not error.is_limit:
                    raise
                wait_s = error.retry_after_s
            await anyio.sleep(LIMIT_WAIT_S if wait_s is None else wait_s)


def room_key(message: Message) -> str:
    """A key function that makes each room a conversation: `@agent.task("answer", conversation=room_key)`.

    The key is the room's id, or a digest of one that is too long for a key.
    """
    room: str = message["room"]
    data = room.encode()
    return room if len(data) <= KEY_BYTES_MAX else f"blake2b:{hashlib.blake2b(data, digest_size=24).hexdigest()}"


def answer(message: Message, text: str) -> Json:
    """Build the body of a reply for a `MatrixSink`: a notice that refers to `message`."""
    content: Json = {
        "msgtype": "m.notice",
        "body": text,
        "m.relates_to": {"m.in_reply_to": {"event_id": message["id"]}},
    }
    return {"room": message["room"], "content": content}


def is_joining(event: object, me: str) -> bool:
    """Whether the account came into the room then. A member with a new name looks the same, but for the past."""
    return _membership(event, me) == "join" and _past_membership(event) != "join"


def _membership(event: object, me: str) -> object:
    if not isinstance(event, Mapping) or event.get("type") != MEMBER or event.get("state_key") != me:
        return None
    return part_of(event, "content").get("membership")


def _past_membership(event: object) -> object:
    return part_of(part_of(event, "unsigned"), "prev_content").get("membership")


def _replaced_first(joined: tuple[str, Any]) -> tuple[bool, str]:
    """Sorts the rooms of a sync, so that an upgraded one comes before its successor."""
    room, news = joined
    events = list_of(part_of(news, "timeline"), "events")
    return not any(isinstance(event, Mapping) and event.get("type") == TOMBSTONE for event in events), room


def part_of(whole: object, name: str) -> Mapping[str, Any]:
    """An object within an object; empty where there is none."""
    inner = whole.get(name) if isinstance(whole, Mapping) else None
    return inner if isinstance(inner, Mapping) else {}


def list_of(whole: Mapping[str, Any], name: str) -> list[Any]:
    inner = whole.get(name)
    return inner if isinstance(inner, list) else []


def position_in(batch: Mapping[str, Any]) -> str:
    """Where a sync ended."""
    position = batch.get("next_batch")
    if (
        not isinstance(position, str)
        or not position
        or len(position) > POSITION_BYTES_MAX
        or not (position.isascii() and position.isprintable())
    ):
        raise MatrixError("the answer to /sync has no next_batch: not a homeserver, or not working")
    return position


def read_position(file: Path) -> str | None:
    """
    Raises:
        ConfigError: there is something else in the file.
    """
    try:
        position = strip_padding(decode(read_file(file)))
    except FileNotFoundError:
        return None
    except (OSError, NotText) as error:
        raise ConfigError(f"{file} cannot be read as a position: {error}") from None
    if not position or len(position) > POSITION_BYTES_MAX or not (position.isascii() and position.isprintable()):
        raise ConfigError(f"{file} holds no position in a room: remove it to begin with what comes from now on")
    return position


def write_position(file: Path, position: str) -> None:
    """Whole, or not at all.

    Raises:
        ConfigError: it cannot be written.
    """
    new = file.with_name(f"{file.name}.new")
    try:
        with new.open("w", encoding="ascii") as out:
            out.write(position)
            out.flush()
            sync_file(out.fileno())
        new.replace(file)
    except OSError as error:
        raise ConfigError(f"{file} cannot be written: {error.strerror}") from None
