"""TLS between a TCP transport and a protocol. `ssl.SSLObject` does the work; this module moves its bytes.

asyncio's own TLS transport cannot start from bytes that were already read, half-close, or decrypt what is drained from
a socket after a reset. The listener and the links need all three.
"""

import asyncio  # noqa: TID251 - a real transport, on asyncio's sockets and timers
import contextlib
import ssl
from typing import Any

from .tcp import half_close
from .tls import fingerprint

__all__ = ["TLS_FIRST_BYTE", "TlsStream"]

TLS_FIRST_BYTE = b"\x16"
"""The type of a handshake record (RFC 8446, section 5.1)."""
RECORD_BYTES = 1 << 14


class TlsStream(asyncio.Transport, asyncio.Protocol):
    """The protocol of a TCP transport, and the transport of `protocol`.

    The protocol gets this transport at once. What it writes waits for the end of the TLS handshake, and it must bound
    that time itself. A failure of TLS reaches it as `connection_lost(ssl.SSLError)`.

    Args:
        server_name: the host that is dialed; None for the side that listens.
        own_fingerprint: of the certificate in a listener's context.

    Attributes:
        established: the TLS handshake is complete.
        fingerprint: of the listener's certificate, as this side knows it.
        failure: what TLS found fault with.
    """

    def __init__(
        self,
        protocol: asyncio.Protocol,
        context: ssl.SSLContext,
        *,
        server_name: str | None = None,
        own_fingerprint: bytes = b"",
    ) -> None:
        super().__init__()
        self.established = False
        self.fingerprint = own_fingerprint
        self.failure: ssl.SSLError | None = None
        self._protocol = protocol
        self._listens = server_name is None
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(
            self._incoming, self._outgoing, server_side=self._listens, server_hostname=server_name
        )
        self._tcp: asyncio.Transport
        self._early = bytearray()  # written before the handshake was complete
        self._eof_sent = False
        self._eof_received = False

    # The transport of the protocol above.

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if not self.established:
            self._early += data
        elif self.failure is None and not self._eof_sent:
            try:
                self._tls.write(data)
            except ssl.SSLError as error:
                self._fail(error)
            self._flush()

    def write_eof(self) -> None:
        self._notify_close()
        self._tcp.write_eof()

    def can_write_eof(self) -> bool:
        return True

    def close(self) -> None:
        self._notify_close()
        self._tcp.close()

    def abort(self) -> None:
        self._tcp.abort()

    def is_closing(self) -> bool:
        return self._tcp.is_closing()

    def pause_reading(self) -> None:
        self._tcp.pause_reading()  # enough: every whole record is handed up as it arrives

    def resume_reading(self) -> None:
        self._tcp.resume_reading()

    def get_write_buffer_size(self) -> int:
        return self._tcp.get_write_buffer_size() + len(self._early)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._tcp.get_extra_info(name, default)

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        assert isinstance(protocol, asyncio.Protocol)
        self._protocol = protocol

    # The protocol of the TCP transport below.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._tcp = transport
        self._protocol.connection_made(self)
        self.data_received(b"")  # the side that dials speaks first

    def data_received(self, data: bytes) -> None:
        if self.failure is not None or self._eof_received:
            return
        self._incoming.write(data)
        parts: list[bytes] = []
        is_end = False
        try:
            if not self.established:
                self._tls.do_handshake()
                self._establish()
            while self._incoming.pending and not is_end:  # each read takes one whole record, and no more
                parts.append(self._tls.read(RECORD_BYTES))
                is_end = not parts[-1]
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLZeroReturnError:
            is_end = True
        except ssl.SSLError as error:
            self._fail(error)
        self._flush()
        if plain := b"".join(parts):
            self._protocol.data_received(plain)
        if is_end and not self.eof_received():
            self.close()

    def eof_received(self) -> bool:
        """An end without close_notify counts too: websockets and HTTP both know a message that was cut short."""
        if self.failure is not None:
            return False
        if self._eof_received:
            return True
        self._eof_received = True
        return bool(self._protocol.eof_received())

    def connection_lost(self, exc: Exception | None) -> None:
        self._protocol.connection_lost(self.failure or exc)

    def pause_writing(self) -> None:
        self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._protocol.resume_writing()

    # Private.

    def _establish(self) -> None:
        self.established = True
        if not self._listens:
            self.fingerprint = fingerprint(self._tls.getpeercert(binary_form=True) or b"")
        if self._early:
            self._tls.write(self._early)
            self._early.clear()

    def _flush(self) -> None:
        if self._outgoing.pending:
            data = self._outgoing.read()
            if not self._eof_sent and not self._tcp.is_closing():
                self._tcp.write(data)

    def _notify_close(self) -> None:
        if self.established and self.failure is None and not self._eof_sent:
            with contextlib.suppress(ssl.SSLError):  # it goes on to wait for the peer's, and we do not
                self._tls.unwrap()
            self._flush()
        self._eof_sent = True

    def _fail(self, error: ssl.SSLError) -> None:
        self.failure = error
        self._flush()
        self._eof_sent = True
        if self._listens and not self.established:
            half_close(self._tcp)  # a reset could overtake the alert, which tells the client why
        else:
            self._tcp.abort()
