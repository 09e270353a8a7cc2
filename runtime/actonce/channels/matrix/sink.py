"""The Matrix sink: `PUT /rooms/{room}/send/{type}/{txnId}`, with a transaction id derived from the effect's key.

A transaction id is scoped to the *device* (since v1.7 of the specification; before that, to the access token). If the
same device repeats it, the server returns the first event id; from another device it creates a second event. So
replicas may share one access token, and the server then drops duplicates. Or each may have its own device, and an
in-doubt effect is then resolved by reading what the account sent to the room.

Each server decides how long it keeps transaction ids: Synapse for half an hour to an hour in memory and a day on disk,
others for half an hour, or forever.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Mapping
from typing import Any

import anyio
import httpx

from actonce.channels.api import RateLimited, Rejected
from actonce.channels.matrix.homeserver import Homeserver, MatrixError, NotSent, is_id, part
from actonce.core.durations import Duration
from actonce.core.errors import ConfigError, SinkRefused, SinkUnknown
from actonce.core.naming import as_seconds
from actonce.core.sink import RecipientRefused
from actonce.core.values.payloads import well_formed
from actonce_crdt import Json

MESSAGE = "m.room.message"
ENCRYPTED = "m.room.encrypted"
ENCRYPTION = "m.room.encryption"
"""The state event that turns a room's encryption on."""
KEY_FIELD = "org.actonce.key"
"""In the content of each event that we send: its transaction id, which others than the sending device do not see."""
SHARED_WINDOW_S = 1800.0
"""The shortest time for which a server that is known to us remembers the transaction ids of a device."""
LOOKUP_LAG_S = 20.0
"""A server goes on with a request whose client has hung up, and an event waits there behind the others of its room."""
PAGE = 200
PAGES_MAX = 50
"""A lookup reads no more events of ours than this number of pages, and no more are remembered."""
PAGE_AGAIN = 30
"""The first page of a later lookup, which goes back to events that were seen before."""
CONCURRENCY_MAX = 4
"""Requests under way. A server writes to a room one event after the other: more would wait there, on our time."""
FIELDS = {"room", "type", "content", "text"}


class MatrixSink:
    """Sends each effect as a Matrix event. The body is `answer(message, "text")`, or one of

        {"room": "!id:server", "text": "hello"}                                    # m.room.message, msgtype m.notice
        {"room": "!id:server", "content": {...}}                                   # m.room.message
        {"room": "!id:server", "content": {...}, "type": "org.example.reading"}

    `room` may be left out where the sink has one. The receipt is `{"event_id": "$..."}`.

    Args:
        homeserver: its URL, such as `https://matrix.example`.
        token: an access token of the sending account, which must be in the room.
        room: the room for effects that name none. In-doubt effects are looked up in known rooms, so with
            `shared_device=False` set this if there is only one. Effects for other rooms are then refused.
        shared_device: True if all replicas use one access token, or tokens of one device; the server then rejects
            repeated keys for `dedupe_window_s`. Otherwise give each replica its own device. A wrong value causes
            duplicate posts.
        dedupe_window_s: how long your server keeps transaction ids, if you know that it is over half an hour.
        lookback_s: how far back a lookup reads; an effect not found in that time counts as not sent. An effect that was
            in doubt for longer, because the whole mesh was down, may be sent twice.
        timeout_s: limit for one whole publish, and for each request of a lookup (at least one per room).
        proxy: as for `HttpSink`.

    It cannot encrypt, so it refuses a post to an encrypted room. Use one agent per account, since transaction ids do
    not name the agent. A redacted event counts as not sent.
    """

    is_lookup_built_in = True

    def __init__(
        self,
        homeserver: str,
        token: str,
        *,
        room: str | None = None,
        shared_device: bool = False,
        dedupe_window_s: Duration = SHARED_WINDOW_S,
        lookback_s: Duration = 7 * 86_400.0,
        timeout_s: Duration = 10.0,
        proxy: str | None = None,
    ) -> None:
        if room is not None and not is_id(room, "!"):
            raise ConfigError(
                f"{room!r} is not the id of a room: that begins with '!', and an alias (#name) is not one"
            )
        self.publish_timeout_s = as_seconds(timeout_s, name="timeout_s")
        self.dedupe_window_s = as_seconds(dedupe_window_s, name="dedupe_window_s") if shared_device else 0.0
        self.can_lookup = not shared_device
        self.lookup_lag_s = LOOKUP_LAG_S
        self._server = Homeserver(homeserver, token, proxy=proxy)
        self.url = self._server.url
        self._room = room
        self._lookback_s = as_seconds(lookback_s, name="lookback_s")
        self._user = ""
        self._seen: dict[str, dict[str, object]] = {}
        """Room -> event id -> transaction id, of all our events as far back as matters, up to the last lookup."""
        self._request_limiter: anyio.CapacityLimiter | None = None
        self._lookup_lock: anyio.Lock | None = None

    async def publish(self, body: Json, key: str, fence: int, gate: Callable[[], None]) -> Json:
        """Send the event; its id is the receipt. `fence` is not used: Matrix has nothing that could check it.

        Raises:
            SinkRefused: certainly not sent. Permanent, unless the server is rate-limiting or unreachable.
            SinkUnknown: perhaps sent: a 408 or 5xx, no response, or one that is not from a homeserver.
        """
        room, kind, content = self._event(body)
        transaction = transaction_id(key)
        try:
            text = json.dumps({**content, KEY_FIELD: transaction}, ensure_ascii=False, allow_nan=False)
            data = well_formed(text).encode()
        except (TypeError, ValueError) as error:
            raise SinkRefused(f"the content cannot be sent as JSON: {error}", permanent=True) from None
        path = f"/rooms/{part(room)}/send/{part(kind)}/{transaction}"
        try:
            async with self._limiter():
                deadline = anyio.current_time() + self.publish_timeout_s
                if kind != ENCRYPTED:
                    await refuse_if_encrypted(self._server, room, self.publish_timeout_s)
                return receipt_of(await self._server.put(path, data, gate, deadline - anyio.current_time()))
        except MatrixError as error:
            raise to_sink_error(error) from None

    async def lookup(self, key: str, *, room: str | None = None) -> Json | None:
        """Return the receipt of the event with this key, from any device of the account, or None if there is none.

        With `room`, it reads only that one.

        Raises SinkUnknown if the server cannot be queried, or a room has too many of the account's events to read.
        """
        if not self.can_lookup:
            raise SinkUnknown(f"{self.url}: a sink that shares its device is not asked, it repeats the transaction")
        transaction = transaction_id(key)
        if self._lookup_lock is None:
            self._lookup_lock = anyio.Lock()
        try:
            async with self._lookup_lock, self._limiter():  # one reads, and the next ones find little that is new
                for joined in await self._rooms():
                    found = await self._find(joined, transaction) if room in (None, joined) else None
                    if found is not None:
                        return {"event_id": found}
        except MatrixError as error:
            raise SinkUnknown(error.reason) from None
        return None

    async def aclose(self) -> None:
        """Close the connections."""
        await self._server.aclose()

    def _event(self, body: Json) -> tuple[str, str, dict[str, Any]]:
        """Room, type and content.

        Raises:
            SinkRefused: the handler posted something else.
        """
        if not isinstance(body, Mapping) or not set(body) <= FIELDS or ("text" in body) == ("content" in body):
            raise invalid_event("an event has 'content', an object, or 'text', and perhaps 'room' and 'type'")
        room = body.get("room", self._room)
        kind = body.get("type", MESSAGE)
        text = body.get("text")
        content = {"msgtype": "m.notice", "body": text} if isinstance(text, str) else body.get("content")
        if not is_id(room, "!"):
            raise invalid_event(f"{room!r} is not the id of a room: post 'room', or give the sink one")
        if self.can_lookup and self._room not in (None, room):
            raise invalid_event(
                f"this sink looks up in-doubt effects in {self._room} only: declare one without room=, or for {room!r}"
            )
        if not isinstance(kind, str) or not kind or not isinstance(content, Mapping):
            raise invalid_event("'content' is an object, 'text' and 'type' are text")
        return str(room), kind, dict(content)

    async def _rooms(self) -> list[str]:
        """Where to look: in the one room, or in all that the account is in."""
        if not self._user:
            self._user = await self._server.user(self.publish_timeout_s)
        if self._room is not None:
            return [self._room]
        joined = (await self._server.get("/joined_rooms", {}, self.publish_timeout_s)).get("joined_rooms")
        if not isinstance(joined, list):
            raise MatrixError(f"{self.url}: the answer to /joined_rooms has no list of rooms")
        return [room for room in joined if isinstance(room, str)]

    async def _find(self, room: str, transaction: str) -> str | None:
        """The event. Reads back to what was read before, to what is too old to matter, or to the room's beginning."""
        seen = self._seen.setdefault(room, {})
        new = dict[str, object]()
        params: dict[str, str | int] = {
            "dir": "b",
            "limit": PAGE_AGAIN if seen else PAGE,
            "filter": json.dumps({"senders": [self._user]}),
        }
        for _ in range(PAGES_MAX):
            page = await self._server.get(f"/rooms/{part(room)}/messages", params, self.publish_timeout_s)
            events = page.get("chunk")
            if not isinstance(events, list):
                raise MatrixError(f"{self.url}: the answer to /messages has no list of events")
            ours = {str(event["event_id"]): key_of(event) for event in events if is_id(id_of(event), "$")}
            new |= ours
            is_last = not isinstance(page.get("end"), str) or any(map(self._is_old, events))
            if is_last or not seen.keys().isdisjoint(ours):
                break
            params |= {"from": page["end"], "limit": PAGE}
        else:
            raise SinkUnknown(
                f"the account sent more than {PAGE * PAGES_MAX} events to {room} in {self._lookback_s:g} s"
            )
        seen |= dict(reversed(new.items()))  # only now: of a reading that broke off nobody knows what lies beyond
        for old in list(seen)[: -PAGE * PAGES_MAX]:
            del seen[old]
        return next((event for event, key in seen.items() if key == transaction), None)

    def _limiter(self) -> anyio.CapacityLimiter:
        if self._request_limiter is None:  # not before: it belongs to the event loop of the first request
            self._request_limiter = anyio.CapacityLimiter(CONCURRENCY_MAX)
        return self._request_limiter

    def _is_old(self, event: Any) -> bool:
        """Both times are the server's."""
        sent_ms = event.get("origin_server_ts") if isinstance(event, dict) else None
        now_ms = self._server.answered_ms
        return isinstance(sent_ms, int) and now_ms is not None and sent_ms < now_ms - 1000 * self._lookback_s


async def refuse_if_encrypted(server: Homeserver, room: str, timeout_s: float) -> None:
    """A homeserver takes clear text for any room. The answer is not cached, since an admin may encrypt at any time.

    Raises:
        SinkRefused: the room is encrypted, or the server does not tell.
    """
    try:
        await server.get_before_put(f"/rooms/{part(room)}/state/{ENCRYPTION}", timeout_s)
    except MatrixError as error:
        # With 403 the account is not in the room. The post then gets that refusal itself.
        if error.status in (httpx.codes.NOT_FOUND, httpx.codes.FORBIDDEN):
            return
        failure = to_sink_error(error)
        raise (failure if isinstance(failure, SinkRefused) else SinkRefused(error.reason)) from None
    raise RecipientRefused(f"the room {room} is encrypted, and this bot cannot encrypt: use a room without encryption")


def transaction_id(key: str) -> str:
    """Of an effect's key: as good as unique, of a form that no server minds, and it tells the room nothing."""
    return "actonce-" + hashlib.sha256(key.encode()).hexdigest()[:40]


def id_of(event: Any) -> object:
    return event.get("event_id") if isinstance(event, dict) else None


def key_of(event: dict[str, Any]) -> object:
    """The transaction id of an event, from whichever device it was sent."""
    content = event.get("content")
    return content.get(KEY_FIELD) if isinstance(content, dict) else None


def receipt_of(answer: Mapping[str, Any]) -> Json:
    """
    Raises:
        MatrixError: there is no event id, so that nobody knows what the server did.
    """
    event = answer.get("event_id")
    if not is_id(event, "$"):
        raise MatrixError("the answer has no event_id: not a homeserver, or not working")
    return {"event_id": event}


def to_sink_error(error: MatrixError) -> SinkRefused | SinkUnknown:
    """Map a failed request to the sink error that says whether the event may have been sent."""
    if isinstance(error, NotSent):
        return SinkRefused(error.reason)
    if error.is_limit and error.retry_after_s:
        return RateLimited(error.reason, wait_s=error.retry_after_s, is_global=True)
    if error.is_limit or error.status == 425 or (error.status == 503 and error.retry_after_s is not None):
        return SinkRefused(error.reason, error.retry_after_s)
    if 300 <= error.status < 500 and error.status not in (408, 409):
        return Rejected(error.reason, status=error.status, fields={"errcode": error.code})
    return SinkUnknown(error.reason)


def invalid_event(reason: str) -> SinkRefused:
    return SinkRefused(f"not a Matrix event: {reason}", permanent=True)
