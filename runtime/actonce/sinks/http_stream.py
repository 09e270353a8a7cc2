"""httpx over plain asyncio streams, for one property: between the gate and the socket there is no `await`.

The usual network layer yields to the event loop before each write. A process that is stopped just there has passed the
gate, and sends when it is continued, seconds later, after a survivor has asked the sink and found nothing. Here a write
reaches the socket in the same step in which it was asked for.

Not promised: that no stop falls in between at all. Some microseconds remain; only a sink that checks fences closes
them.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
import struct
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import contextmanager, suppress
from ipaddress import ip_address
from typing import Any

import h11
import httpcore
import httpx

from actonce.sinks.routes import Proxy, tls_context

CONNECTIONS_MAX = 100
KEEPALIVE_S = 1.0
"""Less than servers keep an idle connection: many do for 5 s, some for 2 s."""
READ_AHEAD_BYTES = 65_536
NEXT_ADDRESS_S = 0.25
"""After this long without a connection the next address of a name is tried too (RFC 8305)."""


class GateTransport(httpx.AsyncBaseTransport):
    """An httpx transport.

    Args:
        keeps: reuse connections. A server may close one just as the next request is sent, which leaves that request in
            doubt. Pass False if the sink cannot resolve that.
        proxy: gets plain requests to forward, and tunnels those with TLS.
        ssl_context: in place of the shared one.
    """

    def __init__(
        self, *, keeps: bool = True, proxy: Proxy | None = None, ssl_context: ssl.SSLContext | None = None
    ) -> None:
        self._keeps = keeps
        self._proxy = proxy
        self._ssl_context = ssl_context
        self._pools: dict[bool, httpcore.AsyncConnectionPool] = {}
        """By whether they use TLS. Made on demand, so that plain HTTP loads no certificates."""

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        """As httpx defines it."""
        assert isinstance(request.stream, httpx.AsyncByteStream)
        extensions = dict(request.extensions)
        target = extensions.pop("target", request.url.raw_path)  # left there, it would replace the URL for a proxy too
        with _httpx_errors():
            response = await self._pool(tls=request.url.scheme == "https").handle_async_request(
                httpcore.Request(
                    request.method,
                    httpcore.URL(
                        scheme=request.url.raw_scheme, host=request.url.raw_host, port=request.url.port, target=target
                    ),
                    headers=request.headers.raw,
                    content=request.stream,
                    extensions=extensions,
                )
            )
        return httpx.Response(response.status, headers=response.headers, stream=_Body(response))

    async def aclose(self) -> None:
        """Close all connections."""
        for pool in self._pools.values():
            await pool.aclose()

    def _pool(self, *, tls: bool) -> httpcore.AsyncConnectionPool:
        if tls not in self._pools:
            self._pools[tls] = httpcore.AsyncConnectionPool(
                ssl_context=(self._ssl_context or tls_context()) if tls else None,
                proxy=_forwarding(self._proxy) if self._proxy is not None and not tls else None,
                max_connections=CONNECTIONS_MAX,
                max_keepalive_connections=None if self._keeps else 0,
                keepalive_expiry=KEEPALIVE_S,
                network_backend=_Backend(tunnel=self._proxy if tls else None),
            )
        return self._pools[tls]


def _forwarding(proxy: Proxy) -> httpcore.Proxy:
    url = httpcore.URL(scheme="http", host=proxy.host, port=proxy.port, target="/")
    return httpcore.Proxy(url, headers=_credentials(proxy))


def _credentials(proxy: Proxy) -> list[tuple[bytes, bytes]]:
    return [(b"Proxy-Authorization", proxy.authorization.encode())] if proxy.authorization is not None else []


class _Body(httpx.AsyncByteStream):
    """The body of a response."""

    def __init__(self, response: httpcore.Response) -> None:
        self._response = response

    async def __aiter__(self) -> AsyncIterator[bytes]:
        with _httpx_errors():
            async for part in self._response.aiter_stream():
                yield part

    async def aclose(self) -> None:
        await self._response.aclose()


@contextmanager
def _httpx_errors() -> Iterator[None]:
    """httpx names its errors as httpcore does."""
    try:
        yield
    except (
        httpcore.TimeoutException,
        httpcore.NetworkError,
        httpcore.ProtocolError,
        httpcore.ProxyError,
        httpcore.UnsupportedProtocol,
    ) as error:
        raise getattr(httpx, type(error).__name__)(str(error)) from error


class _Stream(httpcore.AsyncNetworkStream):
    """One connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    async def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        with _network_errors(httpcore.ReadTimeout, httpcore.ReadError):
            async with asyncio.timeout(timeout):
                answer = await self._reader.read(max_bytes)
        if answer:
            self._drop_unsent_at_end(False)
        return answer

    async def write(self, buffer: bytes, timeout: float | None = None) -> None:
        if buffer:
            with _network_errors(httpcore.WriteTimeout, httpcore.WriteError):
                self._writer.write(buffer)
                self._drop_unsent_at_end(True)
                async with asyncio.timeout(timeout):
                    await self._writer.drain()

    async def start_tls(
        self, ssl_context: ssl.SSLContext, server_hostname: str | None = None, timeout: float | None = None
    ) -> httpcore.AsyncNetworkStream:
        with _network_errors(httpcore.ConnectTimeout, httpcore.ConnectError):
            async with asyncio.timeout(timeout):
                await self._writer.start_tls(ssl_context, server_hostname=server_hostname)
        return self

    async def aclose(self) -> None:
        self._writer.transport.abort()

    def _drop_unsent_at_end(self, drop: bool) -> None:
        """Otherwise the kernel goes on with a request that was given up, or whose process was killed: it could arrive
        a minute later, after the sink was asked. Only until an answer comes, since it ends connections with a reset.
        """
        if not self._writer.transport.is_closing():
            with suppress(OSError):  # macOS minds if the peer has reset it meanwhile
                sock = self._writer.get_extra_info("socket")
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", drop, 0))

    def get_extra_info(self, info: str) -> Any:
        if info == "is_readable":  # a kept connection that has something to say is one that ended
            return self._reader.at_eof() or self._writer.transport.is_closing()
        return self._writer.get_extra_info({"client_addr": "sockname", "server_addr": "peername"}.get(info, info))


class _Backend(httpcore.AsyncNetworkBackend):
    """Makes connections, directly or through a proxy's tunnel.

    httpcore's own tunnel keeps its place in the pool for ever if the TLS handshake fails.
    """

    def __init__(self, *, tunnel: Proxy | None) -> None:
        self._tunnel = tunnel

    async def connect_tcp(
        self,
        host: str,
        port: int,
        timeout: float | None = None,
        local_address: str | None = None,
        socket_options: Iterable[Any] | None = None,
    ) -> httpcore.AsyncNetworkStream:
        with _network_errors(httpcore.ConnectTimeout, httpcore.ConnectError):
            async with asyncio.timeout(timeout):
                if self._tunnel is None:
                    return await _connect(host, port)
                stream = await _connect(self._tunnel.host, self._tunnel.port)
                try:
                    await _open_tunnel(stream, self._tunnel, host, port)
                except BaseException:
                    await stream.aclose()
                    raise
                return stream

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


async def _connect(host: str, port: int) -> _Stream:
    return _Stream(*await asyncio.open_connection(host, port, limit=READ_AHEAD_BYTES, **all_addresses(host)))


async def _open_tunnel(stream: _Stream, proxy: Proxy, host: str, port: int) -> None:
    """Ask the proxy to connect the stream to this address (RFC 9110, 9.3.6)."""
    authority = (f"[{host}]:{port}" if ":" in host else f"{host}:{port}").encode()
    connection = h11.Connection(h11.CLIENT)
    try:
        head = h11.Request(method="CONNECT", target=authority, headers=[(b"Host", authority), *_credentials(proxy)])
        await stream.write(connection.send(head) + connection.send(h11.EndOfMessage()))
        while not isinstance(event := connection.next_event(), h11.Response):
            if event is h11.NEED_DATA:
                connection.receive_data(await stream.read(READ_AHEAD_BYTES))
    except h11.ProtocolError as error:
        raise httpcore.ProxyError(f"the proxy {proxy.host} gave no valid answer: {error}") from None
    if not 200 <= event.status_code < 300:
        raise httpcore.ProxyError(f"the proxy {proxy.host} answered {event.status_code}")


def all_addresses(host: str) -> dict[str, float]:
    """Options of `create_connection`: an address that does not answer (IPv6 that leads nowhere) must not use up the
    time of the others. Only asyncio's own loops know how; uvloop refuses the option.

    An IP address gets no such race, which leaves its socket to the garbage collector if it is cancelled as it connects.
    """
    with suppress(ValueError):
        ip_address(host)
        return {}
    own = isinstance(asyncio.get_running_loop(), asyncio.BaseEventLoop)
    return {"happy_eyeballs_delay": NEXT_ADDRESS_S} if own else {}


@contextmanager
def _network_errors(late: type[Exception], broken: type[Exception]) -> Iterator[None]:
    try:
        yield
    except TimeoutError as error:
        raise late(str(error)) from error
    except (OSError, UnicodeError) as error:  # TLS errors too, and names that DNS cannot hold
        raise broken(str(error)) from error
