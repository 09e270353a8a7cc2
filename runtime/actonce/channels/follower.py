"""Makes a complete, ordered source of a live connection and a message history. For Slack and Discord.

A connection misses what is sent while it is down, so one replica at a time, the owner of a poll, follows the service:

1. It connects first. From then on, no new message is missed.
2. Before it passes on a live message, it reads once from the history what that chat may have missed. It reads the chats
   that were recently active without waiting for a message.
3. Messages leave through the poll. A batch is acknowledged to the service when the next call brings back its cursor,
   which proves that it is stored and replicated.

The cursor holds a time before which everything is stored. It moves only while the connection is up and nothing is held
back. The next follower reads from `OVERLAP_S` before it, and keys remove the repeats. Times are the service's.

Not promised: a message in a chat that nobody knows to be active, if no replica was connected and the service does not
deliver it again. It is found when that chat's next message arrives on the same connection.
"""

from __future__ import annotations

import logging
import math
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from dataclasses import dataclass
from itertools import islice
from typing import Any, Protocol

import anyio
import anyio.abc

from actonce.channels.api import Api
from actonce.channels.channel import POLL_PERIOD_S
from actonce.channels.messages import Message, Place
from actonce.channels.reception import Reception
from actonce.channels.typed_answers import TypedAnswers
from actonce.core.errors import SinkError, SinkRefused, printable
from actonce.features.sources.listeners import SourceContext
from actonce.model.agent import Agent
from actonce.model.sources import Item, Polled

log = logging.getLogger("actonce.sources")

OVERLAP_S = 180.0
"""More than it takes to notice a dead connection."""
CLOCK_ERROR_S = 10.0
SETTLE_S = 30.0
"""The cursor's time stands still this long after a gap, while the service tells which chats were active."""
CURSOR_STEP_S = 60.0
"""How often an idle follower writes its cursor."""
WAIT_S = 5.0
"""How long a call of the poll waits for a message."""
IDLE_S = 10.0
"""A replica whose poll has not been called for this long has lost it, or is overloaded, and stops following."""
RETRY_S = 2.0
BATCH_MAX = 200
PLACES_IN_CURSOR = 50
PLACES_MAX = 10_000
RECENT_MAX = 1_000
READS_MAX = 4
"""Histories that are read at once."""

Acknowledge = Callable[[], Awaitable[None]]
Cursor = dict[str, Any]


class LiveService(Protocol):
    """What a follower needs of a service."""

    api: Api
    reception: Reception

    async def listen(self, follower: Follower) -> None:
        """Keep a connection, and report to the follower. It makes a request before it calls `connected`."""

    async def history(self, place: Place, *, after_s: float, until_s: float) -> list[Message]:
        """The messages for the handler that were sent in this period, in any order. Raises SinkError."""

    async def complete(self, messages: list[Message]) -> list[Message]:
        """These messages, with what their events leave out."""


@dataclass(frozen=True, slots=True)
class _Delivery:
    message: Message
    acknowledge: Acknowledge | None = None


def declare_follower(
    agent: Agent, make_service: Callable[[SourceContext], LiveService], *, answers: TypedAnswers, name: str, guard: str
) -> None:
    """Declare the listener that connects and the poll that submits."""
    followers: dict[str, Follower] = {}  # by replica: several may run one agent in one process

    async def listen(ctx: Any) -> None:
        followers[ctx.replica] = Follower(make_service(ctx))
        try:
            await followers[ctx.replica].run()
        finally:
            del followers[ctx.replica]

    async def poll(ctx: Any, cursor: Cursor | None) -> Polled:
        if ctx.replica not in followers:  # the listener is restarting, and `status` says why
            await anyio.sleep(0.5)
            return Polled([], cursor)
        follower = followers[ctx.replica]
        polled = await follower.poll(cursor, replica=ctx.replica, retention_s=ctx.retention_s)
        items = [_item(one) for one in await follower.service.complete([item[1] for item in polled.items])]
        await answers.handle(ctx, items)
        follower.service.reception.store_malformed(ctx)
        return polled._replace(items=items)

    agent.source(name=f"{name}-connection")(listen)
    agent.poll(POLL_PERIOD_S, kind=name, name=name, guard=guard)(poll)


class Follower:
    """One replica's side of a live source. Used on the handler loop only."""

    def __init__(self, service: LiveService) -> None:
        self.service = service
        self._changed = anyio.Event()
        self._reads = anyio.Semaphore(READS_MAX)
        self._group: anyio.abc.TaskGroup | None = None
        self.is_following = False
        """Whether this replica owns the poll."""
        self._is_connected = False
        self._polled_at = -math.inf
        self._retention_s = math.inf
        self._active: dict[Place, float] = {}
        """When each place was last active, also while this replica stands by. The latest are last."""
        self._recent: deque[_Delivery] = deque(maxlen=RECENT_MAX)
        """The latest live messages, for when this replica takes over: the bot may not be allowed to read histories."""
        self._cursor: Cursor | None = None
        """The one that the poll got or returned last."""
        self._handed = 0
        """How many of `_ready` went out with that cursor."""
        self._ready: deque[_Delivery] = deque()
        self._held: dict[Place, list[_Delivery]] = {}
        """The places whose history is being read, and the live messages that wait for it."""
        self._unread: dict[Place, None] = {}
        """The places whose history is still to be read."""
        self._caught_up: set[Place] = set()
        self._gaps = 0
        self._gap_start_s = math.inf
        self._gap_end_s = math.inf
        self._shared_until_s = -math.inf

    async def run(self) -> None:
        """Run the connection and the reads of the history."""
        try:
            async with anyio.create_task_group() as self._group:
                self._group.start_soon(self._read_unread)
                self._group.start_soon(self._stop_when_idle)
                await self.service.listen(self)
        except ExceptionGroup as errors:  # for a health warning that names the cause
            raise errors.exceptions[0] from None
        finally:
            self._is_connected = False
            self._stop_following()

    def start_soon(self, function: Callable[..., Coroutine[Any, Any, None]], *arguments: object) -> None:
        """Run a function beside the connection."""
        assert self._group is not None
        self._group.start_soon(function, *arguments)

    async def until(self, condition: Callable[[], object]) -> None:
        """Wait for a condition on this follower's state."""
        while not condition():
            await self._changed.wait()

    def connected(self, *, is_resumed: bool = False, shared_for_s: float = 0.0) -> None:
        """The connection is up.

        Args:
            is_resumed: the service has replayed what was missed.
            shared_for_s: for this long, another connection may get some of the messages instead.
        """
        self._is_connected = True
        if not is_resumed:
            self._shared_until_s = self._now_s() + shared_for_s if shared_for_s else -math.inf
            self._open_gap()
        self._notify()

    def disconnected(self) -> None:
        self._is_connected = False

    def observe_activity(self, place: Place, at_s: float) -> None:
        """The service says that a place has a message of this time."""
        self._remember(place, at_s)
        if self.is_following and at_s >= self._gap_start_s and place not in self._caught_up:
            self._unread[place] = None
            self._notify()

    def heard(self, message: Message, acknowledge: Acknowledge | None = None) -> None:
        """A live message for the handler."""
        delivery = _Delivery(message, acknowledge)
        self._remember(Place(message.chat, message.thread), message.sent_s)
        self._recent.append(delivery)
        if self.is_following and self._cursor is not None:
            self._pass_on(delivery)

    def _pass_on(self, delivery: _Delivery) -> None:
        place = Place(delivery.message.chat, delivery.message.thread)
        if place in self._caught_up:
            self._ready.append(delivery)
            self._notify()
        elif place in self._held:
            self._held[place].append(delivery)
        else:
            self._held[place] = [delivery]
            self.start_soon(self._catch_up, place)

    async def poll(self, cursor: Cursor | None, *, replica: str, retention_s: float) -> Polled:
        """One call of the poll."""
        self._polled_at = math.inf
        self._retention_s = retention_s
        try:
            if self.is_following and cursor == self._cursor:
                await self._acknowledge_handed()
            else:
                self._follow_from(cursor)
            with anyio.move_on_after(WAIT_S):
                await self.until(lambda: self._ready or (self._cursor is None and self._is_connected))
            return self._next_batch(cursor, replica)
        except BaseException:
            self._stop_following()
            raise
        finally:
            self._polled_at = anyio.current_time()

    def _next_batch(self, cursor: Cursor | None, replica: str) -> Polled:
        if cursor is None:
            if not self._is_connected:
                return Polled([], None)
            now_s = self._now_s()
            start_s = min([now_s, *(delivery.message.sent_s for delivery in self._recent)])
            self._follow_from({"start_s": start_s, "through_s": start_s, "places": [], "batch": [replica, 0]})
            return Polled([], self._cursor, more=True)
        messages = [delivery.message for delivery in islice(self._ready, BATCH_MAX)]
        through_s = self._now_s() if self._is_complete_after(len(messages)) else cursor["through_s"]
        if not messages and through_s < cursor["through_s"] + CURSOR_STEP_S:
            return Polled([], cursor)
        self._handed = len(messages)
        places = _latest_first([*([one.chat, one.thread] for one in reversed(messages)), *cursor["places"]])
        self._cursor = cursor | {"through_s": through_s, "places": places, "batch": [replica, cursor["batch"][1] + 1]}
        return Polled([_item(one) for one in messages], self._cursor, more=True)

    def _is_complete_after(self, handed: int) -> bool:
        """Whether every message until now is stored once this batch is."""
        is_drained = handed == len(self._ready) and not self._held and not self._unread
        is_live = self.is_following and self._is_connected
        return is_live and is_drained and self._now_s() > self._gap_end_s + SETTLE_S

    async def _acknowledge_handed(self) -> None:
        stored = [self._ready.popleft() for _ in range(self._handed)]
        self._handed = 0
        for delivery in stored:
            if delivery.acknowledge is not None:
                await delivery.acknowledge()

    def _follow_from(self, cursor: Cursor | None) -> None:
        self._stop_following()
        self.is_following = True
        self._cursor = cursor
        self._open_gap()
        if cursor is not None:
            for delivery in self._recent:
                if delivery.message.sent_s >= self._oldest_s():
                    self._pass_on(delivery)

    def _oldest_s(self) -> float:
        """The start of the gap, unless a message from then may have been answered and forgotten."""
        return max(self._gap_start_s, self._now_s() - self._retention_s)

    def _open_gap(self) -> None:
        """Messages since the cursor's time may have been missed."""
        self._gaps += 1
        self._caught_up.clear()
        if self.is_following and self._cursor is not None:
            self._gap_start_s = max(self._cursor["start_s"], self._cursor["through_s"] - OVERLAP_S)
            self._gap_end_s = max(self._now_s(), self._shared_until_s)
            active = [place for place, at_s in reversed(self._active.items()) if at_s >= self._gap_start_s]
            self._unread |= dict.fromkeys([*active, *(Place(*place) for place in self._cursor["places"])])
        self._notify()

    def _stop_following(self) -> None:
        """What is dropped here is newer than the stored cursor, so the next follower reads it from the history."""
        self.is_following = False
        self._gaps += 1
        self._handed = 0
        self._ready.clear()
        self._unread.clear()
        self._caught_up.clear()
        for deliveries in self._held.values():
            deliveries.clear()
        self._notify()

    async def _stop_when_idle(self) -> None:
        while True:
            await self.until(lambda: self.is_following)
            await anyio.sleep(IDLE_S / 4)
            if anyio.current_time() - self._polled_at > IDLE_S:
                self._stop_following()

    async def _read_unread(self) -> None:
        """One at a time, so that places with a live message need not wait for all of them."""
        while True:
            await self.until(lambda: self._unread)
            place = next(iter(self._unread))
            del self._unread[place]
            if place not in self._held and place not in self._caught_up:
                self._held[place] = []
                await self._catch_up(place)

    async def _catch_up(self, place: Place) -> None:
        """Pass on what a place has missed, together with the live messages that were held meanwhile."""
        while True:
            await self.until(lambda: self._is_connected or not self.is_following)
            if not self.is_following or self._cursor is None:
                del self._held[place]
                return
            gap = self._gaps
            is_shared = self._now_s() < self._shared_until_s
            earlier = len(self._held[place])
            missed = await self._read(place)
            if missed is not None and gap == self._gaps:
                break
        held = self._held.pop(place)
        if is_shared:  # those that came during the read may follow one that went to the other connection
            later = held[earlier:]
            held = held[:earlier]
        else:
            later = []
            self._caught_up.add(place)
        live = {delivery.message.id for delivery in held}
        found = [_Delivery(message) for message in missed if message.id not in live]
        self._ready.extend(sorted([*found, *held], key=_order))
        self._notify()
        for delivery in later:
            self._pass_on(delivery)

    async def _read(self, place: Place) -> list[Message] | None:
        """The messages of the gap, or None after a pause if that failed for now."""
        until_s = self._gap_end_s + CLOCK_ERROR_S  # a later one is live, or was sent before the bot joined the chat
        async with self._reads:
            try:
                return await self.service.history(place, after_s=self._oldest_s(), until_s=until_s)
            except SinkError as error:
                reason = printable(str(error))
                if isinstance(error, SinkRefused) and error.permanent:
                    advice = "Messages sent during a failover may be missed. Let the bot read its history"
                    log.warning("the history of chat %s is closed: %s. %s.", place.chat, reason, advice)
                    return []
                log.warning("the messages of chat %s wait for its history: %s", place.chat, reason)
                await anyio.sleep(getattr(error, "retry_after_s", None) or RETRY_S)
                return None

    def _remember(self, place: Place, at_s: float) -> None:
        self._active[place] = max(at_s, self._active.pop(place, at_s))
        if len(self._active) > PLACES_MAX:
            del self._active[next(iter(self._active))]

    def _now_s(self) -> float:
        """0 before the first response, when there is no connection either."""
        return self.service.api.service_time_s() or 0.0

    def _notify(self) -> None:
        self._changed.set()
        self._changed = anyio.Event()


def _item(message: Message) -> Item:
    return Item(f"{message.chat}:{message.id}", message)


def _order(delivery: _Delivery) -> tuple[float, int, str]:
    message = delivery.message
    return message.sent_s, len(message.id), message.id


def _latest_first(places: Iterable[list[Any]]) -> list[list[Any]]:
    return [list(place) for place in islice(dict.fromkeys(map(tuple, places)), PLACES_IN_CURSOR)]
