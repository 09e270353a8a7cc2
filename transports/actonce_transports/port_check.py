"""Finds out why a port refuses TLS, from the HELLO that a replica sends first. It proves nothing. Sans I/O."""

import enum

from websockets.frames import Frame, Opcode

from .address import Address
from .errors import HandshakeFailed
from .handshake import parse_hello
from .limits import HANDSHAKE_BYTES_MAX
from .websocket_messages import client_protocol

__all__ = ["Finding", "PortCheck"]


class Finding(enum.Enum):
    """Who listens."""

    NO_SECRET = "says it has no secret"
    ENCRYPTS = "a replica that speaks TLS"
    FOREIGN = "no replica"


class PortCheck:
    """One connection. Send `bytes_to_send` and feed `receive` until it returns a finding, then close."""

    def __init__(self, address: Address) -> None:
        self._received_bytes = 0
        self._ws = client_protocol(address)
        self._ws.send_request(self._ws.connect())

    def bytes_to_send(self) -> bytes:
        """What must go to the listener now."""
        return b"".join(self._ws.data_to_send())

    def receive(self, data: bytes) -> Finding | None:
        """Take what has arrived; b"" is the end of the stream. None: more is needed."""
        self._received_bytes += len(data)
        if not data or self._received_bytes > HANDSHAKE_BYTES_MAX:
            return Finding.FOREIGN
        self._ws.receive_data(data)
        try:
            for event in self._ws.events_received():
                if isinstance(event, Frame) and event.opcode is Opcode.BINARY:
                    return Finding.ENCRYPTS if parse_hello(bytes(event.data)).has_secret else Finding.NO_SECRET
        except HandshakeFailed:
            return Finding.FOREIGN
        has_failed = self._ws.handshake_exc is not None or self._ws.parser_exc is not None
        return Finding.FOREIGN if has_failed else None
