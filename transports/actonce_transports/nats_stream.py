"""A byte stream over NATS messages, with the interface of a TCP connection, so that links run on it unchanged.

Each message is one segment: its kind (1 byte), its number (8 bytes, big-endian) and a body. Each direction numbers all
its segments from 0. Core NATS keeps the order of one publisher but may drop messages, so a wrong number ends the
stream; nothing is sent again. An idle stream repeats its ACK, which reveals a lost last segment.

    OPEN, ACCEPT   the first segment of the side that dials, and of the other
    DATA           bytes, cut to the broker's largest message
    ACK            how many bytes have been read in all (8 bytes); at most WINDOW_BYTES may be sent beyond that
    FIN            no more DATA follows
    RESET          the stream is gone at this end

The window keeps a slow reader from becoming a slow consumer, whom the broker would disconnect.
"""

import asyncio  # noqa: TID251 - nats-py runs on asyncio alone
import enum
import errno
import struct
from collections.abc import Callable
from typing import Any

__all__ = ["HEAD", "Kind", "NatsStream", "pack_segment"]

HEAD = struct.Struct(">BQ")
COUNT = struct.Struct(">Q")

WINDOW_BYTES = 2 << 20
ACK_AFTER_BYTES = WINDOW_BYTES // 8
DATA_BYTES_MAX = 256 << 10
IDLE_TICKS = 5


class Kind(enum.IntEnum):
    """The first byte of a segment."""

    OPEN = 1
    ACCEPT = 2
    DATA = 3
    ACK = 4
    FIN = 5
    RESET = 6


class Phase(enum.Enum):
    """What this side still sends. It only moves downwards."""

    OPEN = "data"
    FINISHING = "what is queued, and then FIN"
    FINISHED = "acknowledgements"
    GONE = "nothing"


def pack_segment(kind: Kind, number: int, body: bytes = b"") -> bytes:
    """The payload of one NATS message."""
    return HEAD.pack(kind, number) + body


class NatsStream(asyncio.Transport):
    """One end of an accepted stream: OPEN and ACCEPT have had the number 0.

    Args:
        send: publishes one segment to the other end.
        message_bytes_max: the broker's `max_payload`.
        gone: called once, after the protocol's `connection_lost`.
    """

    def __init__(self, *, send: Callable[[bytes], None], message_bytes_max: int, gone: Callable[[], None]) -> None:
        super().__init__()
        self._send = send
        self._data_bytes_max = min(DATA_BYTES_MAX, message_bytes_max - HEAD.size)
        self._gone = gone
        self._loop = asyncio.get_running_loop()
        self._protocol = asyncio.Protocol()
        self._phase = Phase.OPEN
        self._is_closing = False
        self._has_eof = False
        self._queue = bytearray()
        self._next_sent = 1
        self._next_received = 1
        self._sent_bytes = 0
        self._acknowledged_bytes = 0
        self._read_bytes = 0
        self._reported_bytes = 0
        self._idle_ticks = 0

    # asyncio.Transport

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        assert isinstance(protocol, asyncio.Protocol)
        self._protocol = protocol

    def get_protocol(self) -> asyncio.BaseProtocol:
        return self._protocol

    def get_write_buffer_size(self) -> int:
        return len(self._queue)

    def is_closing(self) -> bool:
        return self._is_closing or self._phase is Phase.GONE

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._phase is Phase.OPEN:
            self._queue += data
            self._flush()

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        if self._phase is Phase.OPEN:
            self._phase = Phase.FINISHING
        self._flush()

    def close(self) -> None:
        self._is_closing = True
        self.write_eof()

    def abort(self) -> None:
        self._reset(None)

    def pause_reading(self) -> None:
        """A link never asks for this. Whoever makes the listener ask is speaking HTTP, which is not served here."""
        self.abort()

    def resume_reading(self) -> None:
        """See `pause_reading`."""

    # For the broker connection

    def receive(self, segment: bytes) -> None:
        """Take one message of the other end."""
        if self._phase is Phase.GONE:
            return
        if len(segment) < HEAD.size:
            self.lose("a malformed segment")
            return
        kind, number = HEAD.unpack_from(segment)
        body = segment[HEAD.size :]
        if kind == Kind.RESET and number <= self._next_received:  # an end that does not know the stream says 0
            self.peer_gone()
            return
        if number != self._next_received:
            self.lose(f"the broker lost a message: segment {number} came in place of {self._next_received}")
            return
        self._next_received += 1
        if kind == Kind.DATA and not self._has_eof:
            self._read(body)
        elif kind == Kind.ACK and len(body) == COUNT.size:
            self._acknowledged(COUNT.unpack(body)[0])
        elif kind == Kind.FIN and not self._has_eof:
            self._has_eof = True
            if not self._call(self._protocol.eof_received):
                self.close()
        else:
            self.lose("a segment out of turn")

    def tick(self) -> None:
        """Call it regularly."""
        self._idle_ticks += 1
        if self._idle_ticks >= IDLE_TICKS and self._phase is not Phase.GONE:
            self._acknowledge()

    def peer_gone(self) -> None:
        """The other end reset the stream, or is no longer connected to the broker."""
        self._end(None)

    def lose(self, reason: str) -> None:
        """End the stream for a reason that says nothing about the peer's life."""
        self._reset(OSError(errno.ENETDOWN, reason))

    # Private

    def _read(self, data: bytes) -> None:
        self._read_bytes += len(data)
        if self._read_bytes - self._reported_bytes >= ACK_AFTER_BYTES:
            self._acknowledge()
        if data and not self._is_closing:
            self._call(self._protocol.data_received, data)

    def _acknowledge(self) -> None:
        self._reported_bytes = self._read_bytes
        self._emit(Kind.ACK, COUNT.pack(self._read_bytes))

    def _acknowledged(self, count: int) -> None:
        if not self._acknowledged_bytes <= count <= self._sent_bytes:
            self.lose("an acknowledgement of bytes that were not sent")
            return
        self._acknowledged_bytes = count
        self._flush()

    def _flush(self) -> None:
        while self._queue and (room := WINDOW_BYTES - (self._sent_bytes - self._acknowledged_bytes)) > 0:
            data = bytes(self._queue[: min(room, self._data_bytes_max)])
            del self._queue[: len(data)]
            self._sent_bytes += len(data)
            self._emit(Kind.DATA, data)
        if self._phase is Phase.FINISHING and not self._queue:
            self._phase = Phase.FINISHED
            self._emit(Kind.FIN)
        if self._phase is Phase.FINISHED and self._is_closing:
            self._reset(None)

    def _emit(self, kind: Kind, body: bytes = b"") -> None:
        self._send(pack_segment(kind, self._next_sent, body))
        self._next_sent += 1
        self._idle_ticks = 0

    def _reset(self, error: Exception | None) -> None:
        if self._phase is not Phase.GONE:
            self._emit(Kind.RESET)
            self._end(error)

    def _end(self, error: Exception | None) -> None:
        if self._phase is not Phase.GONE:
            self._phase = Phase.GONE
            self._queue.clear()
            self._loop.call_soon(self._report_end, error)

    def _report_end(self, error: Exception | None) -> None:
        try:
            self._protocol.connection_lost(error)
        finally:
            self._gone()

    def _call(self, callback: Callable[..., Any], *arguments: object) -> object:
        """As in asyncio, a protocol that raises is reported and loses its connection."""
        try:
            return callback(*arguments)
        except Exception as error:
            self._loop.call_exception_handler({"message": "the protocol of a NATS stream raised", "exception": error})
            self._reset(error)
            return None
