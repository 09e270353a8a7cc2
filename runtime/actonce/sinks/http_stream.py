"""httpx over `AsyncioStream`, for one property: between the gate and the socket there is no `await`.

The usual network layer yields to the event loop before each write. A process that is stopped just there has passed the
gate, and sends when it is continued, seconds later, after a survivor has asked the sink and found nothing. Here a write
reaches the socket in the same step in which it was asked for.

Not promised: that no stop falls in between at all. Some microseconds remain; only a sink that checks fences closes
them.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - the network edge of the HTTP sink
import ssl
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import contextmanager
from typing import Any

import h11
import httpcore
import httpx

from actonce.core.asyncio_stream import BUFFER_BYTES, AsyncioStream, connection_errors
from actonce.sinks.routes import Proxy, tls_context

CONNECTIONS_MAX = 100
KEEPALIVE_S = 1.0
"""Less than servers keep an idle connection: many do for 5 s, some for 2 s."""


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
        if self._tunnel is None:
            return await _connect(host, port, timeout)
        with connection_errors():
            async with asyncio.timeout(timeout):
                stream = await _connect(self._tunnel.host, self._tunnel.port, None)
                try:
                    await _open_tunnel(stream, self._tunnel, host, port)
                except BaseException:
                    await stream.aclose()
                    raise
                return stream

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


async def _connect(host: str, port: int, timeout_s: float | None) -> AsyncioStream:
    stream = await AsyncioStream.connect(host, port, timeout_s)
    # A request that was given up, or whose process was killed, must not arrive a minute later, after the lookup.
    stream.drops_unsent = True
    return stream


async def _open_tunnel(stream: AsyncioStream, proxy: Proxy, host: str, port: int) -> None:
    """Ask the proxy to connect the stream to this address (RFC 9110, 9.3.6)."""
    authority = (f"[{host}]:{port}" if ":" in host else f"{host}:{port}").encode()
    connection = h11.Connection(h11.CLIENT)
    try:
        head = h11.Request(method="CONNECT", target=authority, headers=[(b"Host", authority), *_credentials(proxy)])
        await stream.write(connection.send(head) + connection.send(h11.EndOfMessage()))
        while not isinstance(event := connection.next_event(), h11.Response):
            if event is h11.NEED_DATA:
                connection.receive_data(await stream.read(BUFFER_BYTES))
    except h11.ProtocolError as error:
        raise httpcore.ProxyError(f"the proxy {proxy.host} gave no valid answer: {error}") from None
    if not 200 <= event.status_code < 300:
        raise httpcore.ProxyError(f"the proxy {proxy.host} answered {event.status_code}")
