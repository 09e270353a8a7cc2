"""HTTP/1.1 on a replica's port, as records: what comes in, what goes out. Pure: sockets are in listener_http.py.

Requests are whole in memory, and so are answers unless they are streamed. No cookies. Who may ask for what is
the handler's business: see `HttpRequest.loopback` and the note on browsers in the README.
"""

import re
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Protocol, runtime_checkable
from urllib.parse import parse_qsl, unquote

__all__ = [
    "BodyReader",
    "HttpGuard",
    "HttpHandler",
    "HttpRequest",
    "HttpResponse",
    "Shortcut",
    "WaitingReader",
    "is_websocket",
    "make_request",
    "response_headers",
]

QUERY_FIELDS_MAX = 100
"""The most `name=value` pairs in a query."""


@dataclass(frozen=True, slots=True)
class HttpRequest:
    """One request.

    `path` is percent-decoded. `query` has the last value of each name, `headers` lower-case names and repeated values
    joined by ", ". `loopback` tells that the client is on this host. If the transport has no secret, it is false for
    the other users of the host too, except root. `crowded` tells that many others are connected, so that nobody should
    wait for an answer. `fingerprint` is that of the certificate which we showed to the client; it is empty on a
    connection without TLS.
    """

    method: str
    path: str
    query: Mapping[str, str]
    headers: Mapping[str, str]
    body: bytes
    loopback: bool
    crowded: bool = False
    fingerprint: bytes = b""
    watch_leaving: Callable[[Callable[[], None]], None] = field(
        default=lambda on_leave: None, compare=False, repr=False
    )
    """Takes a function to call if the client closes its connection, or its half of it, before the handler returns."""
    after_answer: Callable[[Callable[[], None]], None] = field(default=lambda done: done(), compare=False, repr=False)
    """Takes a function to call when the answer has been written, or the client is gone. For the handler's own task."""
    reader: BodyReader | None = field(default=None, compare=False, repr=False)
    """What has read the body, if the guard gave a reader."""

    @property
    def encrypted(self) -> bool:
        """Whether it came over TLS."""
        return bool(self.fingerprint)


class Shortcut:
    """Writes small parts of a streamed answer while its generator waits, which saves waking the connection's task."""

    def __init__(self) -> None:
        self.conditions: list[Callable[[], bool]] = []
        """All must hold for each part. A wrapper of the generator does not see these parts, and adds its check here."""
        self.write: Callable[[Callable[[], bytes]], bool] | None = None
        """Set by the connection while it streams."""

    def offer(self, encode: Callable[[], bytes]) -> bool:
        """Write what `encode` returns, now. On False nothing was written, and the generator must yield the part."""
        for condition in self.conditions:
            if not condition():
                return False
        return self.write is not None and self.write(encode)


@dataclass(frozen=True, slots=True)
class HttpResponse:
    """One answer. Content-Length is added, and Content-Type (plain text) if there is a body and it is missing."""

    status: int = 200
    body: bytes = b""
    headers: Mapping[str, str] = field(default_factory=dict)
    stream: AsyncGenerator[bytes] | None = None
    """The body in parts, in place of `body`. The next part is taken only while the client keeps up. The generator is
    closed when the client leaves or stalls, or the transport stops."""
    on_leave: Callable[[], None] | None = None
    """Called at once if the client closes its connection, or its half of it, before the stream has ended. It is not
    called if we break the stream off."""
    shortcut: Shortcut | None = None


class BodyReader(Protocol):
    """Takes the body of one request as it comes, and limits its size in place of the transport."""

    def feed(self, data: bytes) -> HttpResponse | None:
        """Take the next part. An answer refuses the request, and ends the connection."""

    def finish(self) -> bytes:
        """The body that the handler gets."""

    def close(self) -> None:
        """Called once: when the answer has ended, or the body will not come."""


@runtime_checkable
class WaitingReader(BodyReader, Protocol):
    """A reader that can hold its client back."""

    def must_wait(self) -> bool:
        """Asked before the body and after each part. If so, nothing is read until `wait` has returned."""

    async def wait(self) -> HttpResponse | None:
        """Wait until more of the body may come. An answer refuses the request, and ends the connection."""


HttpHandler = Callable[[HttpRequest], Awaitable[HttpResponse]]
"""Answers a request, on the transport's event loop: it must not block. An exception becomes a 500 and is logged."""

HttpGuard = Callable[[HttpRequest], HttpResponse | BodyReader | None]
"""Looks at the head of a request that has a body, before any of that is kept. An answer refuses it, and ends the
connection; a reader or None lets it come. Requests without a body go to the handler at once."""

UPGRADE = re.compile(rb"^upgrade:[ \t]*websocket[ \t]*\r?$", re.IGNORECASE | re.MULTILINE)


def is_websocket(head: bytes) -> bool:
    """True if a request with this head wants a websocket (RFC 6455, section 4.2.1); websockets judges the details."""
    return head.startswith(b"GET ") and UPGRADE.search(head) is not None


def make_request(method: bytes, target: bytes, headers: list[tuple[bytes, bytes]], *, loopback: bool) -> HttpRequest:
    """Build a request, still without its body, from its head. Raises ValueError if the target makes no sense."""
    path, _, query = target.decode("latin-1").partition("?")
    if not path.startswith("/"):
        raise ValueError("the target of a request starts with /")
    joined: dict[str, str] = {}
    for raw_name, raw_value in headers:
        name, value = raw_name.decode("latin-1").lower(), raw_value.decode("latin-1")
        joined[name] = f"{joined[name]}, {value}" if name in joined else value
    fields = parse_qsl(query, keep_blank_values=True, max_num_fields=QUERY_FIELDS_MAX)
    return HttpRequest(method.decode("latin-1"), unquote(path), dict(fields), joined, b"", loopback)


def response_headers(response: HttpResponse) -> list[tuple[str, str]]:
    """All headers of an answer, in order."""
    given = {name.lower() for name in response.headers}
    headers = list(response.headers.items())
    if response.body and "content-type" not in given:
        headers.append(("content-type", "text/plain; charset=utf-8"))
    if "content-length" not in given and response.stream is None:
        headers.append(("content-length", str(len(response.body))))
    return headers
