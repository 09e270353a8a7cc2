"""One port for replicas and for HTTP clients: the first bytes of a connection tell which, and whether it has TLS.

websockets' own server parser refuses anything but GET and reads no bodies, hence the look before it.
"""

import asyncio  # noqa: TID251 - a real transport, on asyncio's sockets and timers
import logging
import os
import re
import socket
import ssl
from dataclasses import replace
from functools import partial
from weakref import WeakSet

from .address import is_loopback
from .connection import Connection, Hub
from .connection_tls import TLS_FIRST_BYTE, TlsStream
from .http import BodyReader, HttpGuard, HttpHandler, HttpRequest, HttpResponse, is_websocket
from .limits import CONNECTIONS_MAX, HEAD_BYTES_MAX, accepted_max
from .listener_http import HttpConnection, Pacers, has_large_body
from .local_users import is_other_user
from .tls import ServerIdentity
from .websocket_messages import server_protocol

__all__ = ["Listener", "listening_socket"]

BACKLOG_CONNECTIONS = 4096
ACCEPTS_PER_TURN = 16
KEPT_SHARE = 0.75
"""With a larger share of the places taken by HTTP connections, each is closed after its next answer. The rest is the
reserve for peers and health checks."""
ACCEPT_PAUSE_S = 0.1

logger = logging.getLogger("actonce.transports")

HEAD_END = re.compile(rb"\r?\n\r?\n")

_open = WeakSet[socket.socket]()


def _let_go() -> None:
    """In a forked child, as of a process pool: it would hold on to the port when its parent is killed, and to the
    connections of clients, who would not hear that their replica has closed them, or is gone."""
    for one in _open:
        one.close()


if hasattr(os, "register_at_fork"):  # not on Windows
    os.register_at_fork(after_in_child=_let_go)


def listening_socket(host: str, port: int) -> socket.socket:
    """Listen on one IP address. Raises OSError."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    listening = socket.create_server((host, port), family=family, backlog=BACKLOG_CONNECTIONS)
    _open.add(listening)
    listening.setblocking(False)
    return listening


class Listener:
    """All connections that were accepted.

    Args:
        hub: of the transport.
        handler: answers HTTP requests.
        guard: may refuse one before its body is read.
        body_bytes_max: the largest body of a request.
        identity: answers TLS; without it, TLS is refused. It may be replaced at any time.
    """

    def __init__(
        self,
        hub: Hub,
        handler: HttpHandler,
        guard: HttpGuard,
        body_bytes_max: int,
        identity: ServerIdentity | None = None,
    ) -> None:
        self.identity = identity
        self.hub = hub
        self.handler = handler
        self.guard = guard
        self._body_bytes_max = body_bytes_max
        self._accepted_max = accepted_max()
        self._pacers = Pacers()
        self.unknown: set[FirstBytes] = set()
        self.http: set[HttpConnection] = set()
        self._idle = asyncio.Event()
        self._idle.set()
        self._closed = False
        self._sockets: list[socket.socket] = []
        self._entering: set[asyncio.Task[None]] = set()  # accepted, and not yet handed to their protocol

    def serve(self, listening: socket.socket) -> None:
        """Accept connections on one more `listening_socket`, and close it in the end.

        Not asyncio's own server, which has been seen to lose sight of connections that are accepted while it closes.
        """
        self._sockets.append(listening)
        self._accept_on(listening)

    def _accept_on(self, listening: socket.socket) -> None:
        if not self._closed:
            self.hub.loop.add_reader(listening, self._accept_waiting, listening)

    def _accept_waiting(self, listening: socket.socket) -> None:
        for _ in range(ACCEPTS_PER_TURN):
            try:
                accepted, _ = listening.accept()
            except BlockingIOError, ConnectionAbortedError:
                return
            except OSError as exc:  # out of file descriptors, most likely: it would be reported again at once
                logger.warning("cannot accept a connection: %s", exc)
                self.hub.loop.remove_reader(listening)
                self.hub.loop.call_later(ACCEPT_PAUSE_S, self._accept_on, listening)
                return
            _open.add(accepted)
            accepted.setblocking(False)
            task = self.hub.loop.create_task(self._enter(accepted))
            self._entering.add(task)
            task.add_done_callback(self._entering.discard)

    async def _enter(self, accepted: socket.socket) -> None:
        try:
            # asyncio sets it only on sockets that were made with the protocol's number, which accepted ones are not.
            accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            is_stranger = not self.hub.secrets and is_other_user(accepted)
            await self.hub.loop.connect_accepted_socket(partial(self.accept, is_stranger=is_stranger), accepted)
        except OSError as exc:
            logger.info("a connection was gone before it began: %s", exc)
            accepted.close()

    def accept(self, *, is_stranger: bool = False) -> asyncio.Protocol:
        """The protocol of a new connection.

        Args:
            is_stranger: there is no secret, and the client is another user of this host. It gets no link, and its
                HTTP requests do not count as local.
        """
        first_bytes = FirstBytes(self, welcome=not self._closed and not self.full, is_stranger=is_stranger)
        self.unknown.add(first_bytes)
        self._idle.clear()
        return first_bytes

    @property
    def full(self) -> bool:
        """No room for one more."""
        return len(self.unknown) + len(self.http) + len(self.hub.connections) >= self._accepted_max

    async def close(self) -> None:
        """Accept no more, cut each connection of which nothing is known yet, finish the HTTP requests under way."""
        self._closed = True
        while self._sockets:
            listening = self._sockets.pop()
            self.hub.loop.remove_reader(listening)
            listening.close()
        await asyncio.gather(*self._entering)
        for first_bytes in list(self.unknown):
            first_bytes.cut()
        for connection in list(self.http):
            connection.stop()

    async def wait_closed(self, within_s: float) -> None:
        """Wait for the end of all that `close` has ended; cut what takes longer than `within_s`."""
        try:
            async with asyncio.timeout(within_s):
                await self._idle.wait()
        except TimeoutError:
            for connection in list(self.http):
                connection.cut()
            await self._idle.wait()

    def http_connection(self, *, loopback: bool, fingerprint: bytes) -> HttpConnection:
        """A new HTTP connection."""

        def gone() -> None:
            self.http.discard(connection)
            self.one_less()

        connection = HttpConnection(
            self._answer,
            self._admit_body,
            loopback=loopback,
            fingerprint=fingerprint,
            timings=self.hub.timings,
            gone=gone,
            pacers=self._pacers,
            body_bytes_max=self._body_bytes_max,
        )
        self.http.add(connection)
        self._idle.clear()
        return connection

    def _admit_body(self, request: HttpRequest) -> HttpResponse | BodyReader | None:
        """A waiting client costs little memory, but one that sends a body costs its size."""
        verdict = self.guard(request)
        if isinstance(verdict, HttpResponse):
            return verdict
        if has_large_body(request) and sum(one.holds_large_body for one in self.http) >= CONNECTIONS_MAX:
            if verdict is not None:
                verdict.close()
            return HttpResponse(503, b"too many large requests at once: send it again\n", {"retry-after": "1"})
        return verdict

    async def _answer(self, request: HttpRequest) -> HttpResponse:
        if len(self.http) <= KEPT_SHARE * self._accepted_max:
            return await self.handler(request)
        response = await self.handler(replace(request, crowded=True))
        return replace(response, headers={"connection": "close", **response.headers})

    def one_less(self) -> None:
        """A connection has left `unknown` or `http`."""
        if not self.http and not self.unknown:
            self._idle.set()


class FirstBytes(asyncio.Protocol):
    """A connection of which nothing is known yet; becomes a Connection or an HttpConnection with its first whole
    head."""

    def __init__(self, listener: Listener, *, welcome: bool, is_stranger: bool) -> None:
        self._listener = listener
        self._welcome = welcome
        self._is_stranger = is_stranger
        self._head = bytearray()
        self._transport: asyncio.Transport | None = None
        self._deadline: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        if not self._welcome:
            transport.abort()
        elif self._deadline is None:  # it is called again when TLS begins
            self._deadline = self._listener.hub.loop.call_later(self._listener.hub.timings.handshake_s, transport.abort)

    def data_received(self, data: bytes) -> None:
        assert self._transport is not None
        self._head += data
        identity = self._listener.identity
        if self._head[:1] == TLS_FIRST_BYTE and identity is not None and not isinstance(self._transport, TlsStream):
            self._start_tls(identity)
        elif not self._head[:1].isalpha():
            self._transport.abort()  # noise: HTTP starts with the name of a method
        elif HEAD_END.search(self._head) or len(self._head) > HEAD_BYTES_MAX:
            if len(self._listener.hub.connections) >= CONNECTIONS_MAX and is_websocket(bytes(self._head)):
                self._transport.abort()
            else:
                self._become(self._next())

    def connection_lost(self, exc: Exception | None) -> None:
        if isinstance(exc, ssl.SSLError):
            logger.info("no TLS with a caller: %s", exc)
        self._leave()

    def cut(self) -> None:
        """End at once, or as soon as there is a connection."""
        self._welcome = False
        if self._transport is not None:
            self._transport.abort()

    def _start_tls(self, identity: ServerIdentity) -> None:
        """Put TLS below this protocol, which then looks at the first decrypted bytes."""
        tcp = self._transport
        assert tcp is not None
        hello = bytes(self._head)
        self._head.clear()
        stream = TlsStream(self, identity.context, own_fingerprint=identity.fingerprint)
        tcp.set_protocol(stream)
        stream.connection_made(tcp)
        stream.data_received(hello)

    def _next(self) -> asyncio.Protocol:
        if is_websocket(bytes(self._head)) and not self._is_stranger:
            return Connection(self._listener.hub, server_protocol()).socket
        assert self._transport is not None
        peername = self._transport.get_extra_info("peername")
        return self._listener.http_connection(
            loopback=bool(peername) and is_loopback(str(peername[0])) and not self._is_stranger,
            fingerprint=self._transport.fingerprint if isinstance(self._transport, TlsStream) else b"",
        )

    def _become(self, protocol: asyncio.Protocol) -> None:
        assert self._transport is not None
        self._transport.set_protocol(protocol)
        self._leave()
        protocol.connection_made(self._transport)
        protocol.data_received(bytes(self._head))

    def _leave(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
        self._listener.unknown.discard(self)
        self._listener.one_less()
