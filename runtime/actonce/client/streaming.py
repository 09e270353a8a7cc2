"""Reads a task's stream as server-sent events, and resumes it on any replica.

An event's id names its generation and offset. The client sends back the id of the last event that it got whole, and the
replica either continues from there or sends a reset. An event that was cut off is discarded together with its id.
"""

from __future__ import annotations

import base64
import math
import re
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import msgspec

from actonce.client.exchange import EVENT_STREAM, Answer, Request, decode_body
from actonce.client.network import Fault, NoAnswer
from actonce.client.router import PAUSE_S, PAUSE_S_MAX, GaveUp, Router
from actonce.core.errors import StreamLost
from actonce.core.http_protocol import JSON, MSGPACK
from actonce.core.streams import KEEP_ALIVE_S, StreamReset
from actonce_transports.address import Address

EVENT_ID = re.compile(rb"[!-~]{1,128}")

_decode_text = msgspec.json.Decoder(str).decode


@dataclass(frozen=True, slots=True)
class StreamEnd:
    """The task has an outcome, and no event follows."""

    ok: bool


class Event(msgspec.Struct, frozen=True):
    """A server-sent event."""

    id: str
    value: Any
    """What was emitted, a `StreamReset`, a `StreamEnd` or a `StreamLost`."""


class StreamReader:
    """One reader's place in a stream. Close it when done."""

    def __init__(
        self,
        router: Router,
        path: str,
        *,
        allow_gaps: bool = False,
        task_exists: bool,
        owner: str = "",
        query: Mapping[str, str] | None = None,
        last_id: str = "",
        parse: Callable[[dict[bytes, bytes]], Event | None] | None = None,
    ) -> None:
        """`owner` names the replica that probably runs the task. Reading there saves the mesh a hop.

        `parse` reads the fields of an event, for a route other than /stream.
        """
        self._parse = parse or _parse
        self._owner = owner
        self._router = router
        self._path = path
        self._query = {"encoding": "msgpack", "gaps": "allow" if allow_gaps else "fail"} if parse is None else {}
        self._query.update(query or {})
        self._task_exists = task_exists
        self._last_id = last_id
        self._events: deque[Event] = deque()
        self._unparsed = b""
        self._answer: Answer | None = None
        self._failed: Address | None = None
        self._pause_s = 0.0
        """Before the next reconnection. It grows until an event arrives."""

    async def next(self) -> Any:
        """The next emitted value, a `StreamReset`, or at last a `StreamEnd`.

        Raises:
            StreamLost: the events that come next are no longer kept.
            GaveUp: no replica would continue the stream.
        """
        while not self._events:
            await self._receive()
        if isinstance(self._events[0].value, StreamEnd) and self._answer and self._answer.stream:
            with suppress(NoAnswer):
                await self._answer.stream.read()  # the last chunk, without which the connection cannot be reused
        event = self._events.popleft()
        self._last_id = event.id
        self._pause_s = 0.0
        if isinstance(event.value, StreamLost):
            raise event.value
        return event.value

    async def close(self) -> None:
        """End the current response, and forget an event that it has sent only in part."""
        answer = self._answer
        self._answer = None
        self._unparsed = b""
        if answer is not None and answer.stream is not None:
            await answer.stream.close()

    async def _receive(self) -> None:
        """Wait for a whole event or a keep-alive, from this replica or another."""
        network = self._router.network
        deadline = math.inf
        while True:
            answer = self._answer or await self._open(deadline)
            try:
                return await self._read(answer)
            except NoAnswer as failure:
                await self.close()
                self._router.report(failure)
                self._failed = failure.address
                deadline = min(deadline, network.now() + self._router.timeout_s)
                if network.now() + self._pause_s >= deadline:
                    raise GaveUp([failure], in_doubt=False, unconfirmed=False) from None
            await network.sleep(self._pause_s)
            self._pause_s = min(max(PAUSE_S, 2 * self._pause_s), PAUSE_S_MAX)

    async def _open(self, deadline: float) -> Answer:
        request = Request(
            path=self._path,
            query=self._query,
            headers={"last-event-id": self._last_id} if self._last_id else {},
            accept=EVENT_STREAM,
            wait_s=KEEP_ALIVE_S,
        )
        first = self._router.locate(self._owner) if self._owner and self._failed is None else None
        answer = await self._router.send(
            request, deadline=deadline, first=first, after=self._failed, task_exists=self._task_exists
        )
        self._answer = answer
        self._task_exists = True
        return answer

    async def _read(self, answer: Answer) -> None:
        assert answer.stream is not None
        blocks: list[bytes] = []
        while not blocks:
            data = await answer.stream.read()
            if data is None:
                raise NoAnswer(answer.address, Fault.CLOSED)
            *blocks, self._unparsed = (self._unparsed + data).split(b"\n\n")
        try:
            events = [self._parse(_fields(block)) for block in blocks]
        except ValueError, LookupError, TypeError, msgspec.DecodeError:
            raise NoAnswer(answer.address, Fault.FOREIGN) from None
        self._events.extend(event for event in events if event is not None)


def _fields(block: bytes) -> dict[bytes, bytes]:
    return {name: text for name, _, text in (line.partition(b": ") for line in block.split(b"\n"))}


def _parse(fields: dict[bytes, bytes]) -> Event | None:
    """None for a comment, and for a type of event that a later release has added."""
    match fields.get(b"event"):
        case b"message":
            value = decode_body(base64.b64decode(_decode_text(fields[b"data"])), MSGPACK)
        case b"reset":
            value = StreamReset(decode_body(fields[b"data"], JSON)["attempt"])
        case b"end":
            value = StreamEnd(decode_body(fields[b"data"], JSON)["ok"])
        case b"lost":
            value = StreamLost(decode_body(fields[b"data"], JSON)["error"])
        case _:
            return None
    if not EVENT_ID.fullmatch(fields[b"id"]):
        raise ValueError("an id that cannot be sent back in a header")
    return Event(id=fields[b"id"].decode("ascii"), value=value)
