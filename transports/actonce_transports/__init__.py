"""Bytes between replicas: the contract, and the transports that keep it. Start with contract.py."""

from typing import TYPE_CHECKING

from .contract import End, Identity, Link, Reach, Receiver, Transport
from .errors import (
    AddressBusy,
    AddressInvalid,
    FrameTooLarge,
    HandshakeFailed,
    NotRunning,
    SecretNeeded,
    TlsInvalid,
    TransportError,
)
from .http import BodyReader, HttpGuard, HttpHandler, HttpRequest, HttpResponse
from .limits import ABOUT_BYTES_MAX, FRAME_BYTES_MAX, HTTP_BODY_BYTES_MAX, NAME_BYTES_MAX, QUEUE_BYTES_MAX, Timings
from .tls import Tls

if TYPE_CHECKING:
    from .websocket import WebsocketTransport
else:

    def __getattr__(name: str) -> object:
        """Import the transport on first use. A health check needs neither asyncio nor websockets."""
        if name != "WebsocketTransport":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from .websocket import WebsocketTransport

        return WebsocketTransport

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})


__all__ = [
    "ABOUT_BYTES_MAX",
    "FRAME_BYTES_MAX",
    "HTTP_BODY_BYTES_MAX",
    "NAME_BYTES_MAX",
    "QUEUE_BYTES_MAX",
    "AddressBusy",
    "AddressInvalid",
    "BodyReader",
    "End",
    "FrameTooLarge",
    "HandshakeFailed",
    "HttpGuard",
    "HttpHandler",
    "HttpRequest",
    "HttpResponse",
    "Identity",
    "Link",
    "NotRunning",
    "Reach",
    "Receiver",
    "SecretNeeded",
    "Timings",
    "Tls",
    "TlsInvalid",
    "Transport",
    "TransportError",
    "WebsocketTransport",
]
