"""`GET /stream/TASK`: a task's stream as server-sent events."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import AsyncGenerator, Callable
from contextlib import ExitStack
from functools import partial

import anyio

from actonce.core.errors import ActonceError, PayloadInvalid, StreamLost, raise_if_error
from actonce.core.settings import INLINE_BYTES_LIMIT
from actonce.core.streams import KEEP_ALIVE_S
from actonce.core.values.typed import json_default
from actonce.core.world import nothing
from actonce.facade.commands import Commands
from actonce.facade.status.blobs import show_value
from actonce.features.streams.readers import Batch, Ended, Position, Reading
from actonce.server.http.waking import Pauses, Wakeup
from actonce.server.large_values import LargeValues
from actonce.tasks.replication.minority import CutOff
from actonce_transports import HttpRequest, HttpResponse
from actonce_transports.http import Shortcut
from actonce_transports.pacer import Pacer

HEADERS = {
    "content-type": "text/event-stream; charset=utf-8",
    "x-accel-buffering": "no",  # nginx would hold events back
}
END_ID = "end"
"""The id of the last event. A browser that reconnects with it gets 204, which tells it to stop."""
EVENT_ID = re.compile(r"([0-9a-f.]{0,64})-([0-9]{1,15})")
UNSAFE_IN_A_LINE = re.compile("[\x7f-\x9f\u2028\u2029]")
"""What JSON leaves unescaped, though some clients split lines at it or a terminal obeys it."""
PACKED_EVENT = b'id: %s-%d\nevent: message\ndata: "%s"\n\n'
"""Base64 needs no escaping."""
PUSHED_BYTES_MAX = 1024
"""Of a batch that is encoded and written within the engine's call."""
UNPACED_BYTES = 128
"""Encoding so little costs no more than waiting for a turn would."""

_to_json = json.JSONEncoder(ensure_ascii=False, default=json_default).encode


class EventStreams:
    """Answers the stream requests of one replica."""

    def __init__(self, commands: Commands, values: LargeValues) -> None:
        self._commands = commands
        self._values = values
        self._pacer = Pacer()
        self.pauses = Pauses()
        self._encoding = anyio.Lock(fast_acquire=True)

    async def respond(self, request: HttpRequest, task: str, guard: str) -> HttpResponse:
        """The stream breaks off when this replica is cut off from those that `guard` lets act.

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
        with _Reads() as reads:
            reads.stop = self._commands.find_stream(task, reads.reply)
            while (found := await reads.next()) is None:
                pass
            raise_if_error(found)
        shortcut = Shortcut()
        events = self._events(task, guard, position, shortcut, allow_gaps=gaps == "allow", packed=encoding == "msgpack")
        return HttpResponse(200, headers=HEADERS, stream=events, shortcut=shortcut)

    async def _events(
        self, task: str, guard: str, position: Position, shortcut: Shortcut, *, allow_gaps: bool, packed: bool
    ) -> AsyncGenerator[bytes]:
        def push(batch: Batch) -> bool:
            """It cannot overtake a batch that is yielded: no read is open until that is written."""
            is_small = sum(map(len, batch.events)) <= PUSHED_BYTES_MAX
            return is_small and shortcut.offer(lambda: _encode_batch(batch, packed=packed))

        with _Reads() as reads, ExitStack() as watch:
            watch.callback(self._commands.watch_cut_off(guard, reads.break_off))
            while True:
                reads.stop = self._commands.read_stream(task, position, reads.reply, allow_gaps=allow_gaps, push=push)
                while (reading := await reads.next()) is None:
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
        """Keeps the turns of the engine's loop short, however many readers are catching up."""
        size = sum(map(len, batch.events))
        if size > INLINE_BYTES_LIMIT:
            async with self._encoding:
                return await self._values.run(size, partial(_encode_batch, batch, packed=packed))
        if size > UNPACED_BYTES:
            await self._pacer.wait()
        return _encode_batch(batch, packed=packed)


class _Reads:
    """One client's reads on the engine, one at a time."""

    def __init__(self) -> None:
        self.stop: Callable[[], None] = nothing
        """Cancels the latest read, at the end of the `with` block."""
        self._reading: Reading | None = None
        self._wakeup = Wakeup()

    def __enter__(self) -> _Reads:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
        self._wakeup.close()

    async def next(self) -> Reading | None:
        """The reply, or None if there is none within `KEEP_ALIVE_S`."""
        until = self._wakeup.now() + KEEP_ALIVE_S
        while self._reading is None and self._wakeup.now() < until:
            await self._wakeup.wait(until)
        reading = self._reading
        self._reading = None
        return reading

    def reply(self, reading: Reading) -> None:
        """Take the engine's answer."""
        self._reading = reading
        self._wakeup.wake()

    def break_off(self) -> None:
        """End the read with an error, unless it has an answer."""
        if self._reading is None:
            self.reply(CutOff.refusal())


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
        if packed:
            parts.append(PACKED_EVENT % (generation.encode(), offset, base64.b64encode(data)))
        else:
            parts.append(_event("message", f"{generation}-{offset}", show_value(data)))
    return b"".join(parts)


def _event(name: str, event_id: str, value: object) -> bytes:
    text = _to_json(value)
    line = UNSAFE_IN_A_LINE.sub(lambda found: f"\\u{ord(found[0]):04x}", text)
    return f"id: {event_id}\nevent: {name}\ndata: {line}\n\n".encode("utf-8", "backslashreplace")
