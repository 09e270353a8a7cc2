"""`GET /stream/TASK`: a task's stream as server-sent events."""

from __future__ import annotations

import base64
import json
import math
import re
from collections.abc import AsyncGenerator, Callable
from functools import partial

import anyio
import anyio.lowlevel

from actonce.core.errors import ActonceError, PayloadInvalid, StreamLost, raise_if_error
from actonce.core.streams import KEEP_ALIVE_S
from actonce.core.values.typed import json_default
from actonce.engine.commands import Commands
from actonce.engine.status.blobs import show_value
from actonce.features.streams.readers import Batch, Ended, Position, Reading
from actonce.server.large_values import LargeValues
from actonce_transports import HttpRequest, HttpResponse

HEADERS = {
    "content-type": "text/event-stream; charset=utf-8",
    "cache-control": "no-store",
    "x-accel-buffering": "no",  # nginx would hold events back
}
END_ID = "end"
"""The id of the last event. A browser that reconnects with it gets 204, which tells it to stop."""
EVENT_ID = re.compile(r"([0-9a-f.]{0,64})-([0-9]{1,15})")
UNSAFE_IN_A_LINE = re.compile("[\x7f-\x9f\u2028\u2029]")
"""What JSON leaves unescaped, though some clients split lines at it or a terminal obeys it."""


class EventStreams:
    """Answers the stream requests of one replica."""

    def __init__(self, commands: Commands, values: LargeValues) -> None:
        self._commands = commands
        self._values = values
        self._encoding = anyio.Lock(fast_acquire=True)

    async def respond(self, request: HttpRequest, task: str) -> HttpResponse:
        """
        Raises:
            PayloadInvalid: the query or `Last-Event-ID` is malformed.
            NoSuchTask, NeedsUpgrade, NotSettled, ArchiveDamaged: the stream cannot be read here.
        """
        gaps = request.query.get("gaps", "fail")
        if gaps not in ("allow", "fail"):
            raise PayloadInvalid(f"gaps={gaps!r}: use allow or fail")
        encoding = request.query.get("encoding", "json")
        if encoding not in ("json", "msgpack"):
            raise PayloadInvalid(f"encoding={encoding!r}: use json or msgpack")
        last_id = request.headers.get("last-event-id", "")
        if last_id == END_ID:
            return HttpResponse(204)
        position = _parse_id(last_id)
        with _Pending(partial(self._commands.find_stream, task)) as pending:
            raise_if_error(await pending.wait(math.inf))
        events = self._events(task, position, allow_gaps=gaps == "allow", packed=encoding == "msgpack")
        return HttpResponse(200, headers=HEADERS, stream=events)

    async def _events(
        self, task: str, position: Position, *, allow_gaps: bool, packed: bool
    ) -> AsyncGenerator[bytes, None]:
        while True:
            with _Pending(partial(self._commands.read_stream, task, position, allow_gaps=allow_gaps)) as pending:
                while (reading := await pending.wait(KEEP_ALIVE_S)) is None:
                    yield b": keep-alive\n\n"
            match reading:
                case Batch():
                    yield await self._encode(reading, packed=packed)
                    position = reading.position
                case Ended(ok):
                    yield _event("end", END_ID, {"ok": ok})
                    return
                case StreamLost():
                    yield _event("lost", END_ID, {"error": str(reading)})
                    return
                case ActonceError():
                    return  # the client resumes, and gets the error as a status

    async def _encode(self, batch: Batch, *, packed: bool) -> bytes:
        """One batch in each turn of the engine's loop, however many readers are catching up."""
        async with self._encoding:
            encoded = await self._values.run(sum(map(len, batch.events)), partial(_encode_batch, batch, packed=packed))
            await anyio.lowlevel.checkpoint()
        return encoded


class _Pending:
    """A read on the engine, which is cancelled at the end of the `with` block."""

    def __init__(self, call: Callable[[Callable[[Reading], None]], Callable[[], None]]) -> None:
        self._answered = anyio.Event()
        self._reading: Reading | None = None
        self._stop = call(self._reply)

    def __enter__(self) -> _Pending:
        return self

    def __exit__(self, *_: object) -> None:
        self._stop()

    async def wait(self, limit_s: float) -> Reading | None:
        """The reply, or None if there is none yet."""
        with anyio.move_on_after(limit_s):
            await self._answered.wait()
        return self._reading

    def _reply(self, reading: Reading) -> None:
        self._reading = reading
        self._answered.set()


def _parse_id(text: str) -> Position:
    if not text:
        return Position()
    match = EVENT_ID.fullmatch(text)
    if match is None:
        raise PayloadInvalid(f"Last-Event-ID {text[:80]!r} is not the id of an event: omit it to read from the start")
    return Position(generation=match[1], offset=int(match[2]))


def _encode_batch(batch: Batch, *, packed: bool) -> bytes:
    """With `packed`, a value is sent as its msgpack, in a JSON string of base64."""
    generation = batch.position.generation
    first = batch.position.offset - len(batch.events)
    parts = []
    if batch.reset is not None:
        parts.append(_event("reset", f"{generation}-0", {"attempt": batch.reset.attempt}))
    for offset, data in enumerate(batch.events, first + 1):
        value = base64.b64encode(data).decode() if packed else show_value(data)
        parts.append(_event("message", f"{generation}-{offset}", value))
    return b"".join(parts)


def _event(name: str, event_id: str, value: object) -> bytes:
    text = json.dumps(value, ensure_ascii=False, default=json_default)
    line = UNSAFE_IN_A_LINE.sub(lambda found: f"\\u{ord(found[0]):04x}", text)
    return f"id: {event_id}\nevent: {name}\ndata: {line}\n\n".encode("utf-8", "backslashreplace")
