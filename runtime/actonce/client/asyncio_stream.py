"""An asyncio connection behind httpcore's interface.

httpcore's own backend opens a cancel scope and registers the socket anew for every read, which for a stream of tokens
costs more than all the rest of the client.
"""

from __future__ import annotations

import asyncio
import select
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, cast

import httpcore

BUFFER_BYTES = 64 * 1024
"""With more than this unread, the socket is not read, so a slow reader slows the replica's writes."""
NEXT_ADDRESS_S = 0.25
"""When a name has several addresses, how long one is tried alone (RFC 8305)."""


class AsyncioStream(asyncio.Protocol, httpcore.AsyncNetworkStream):
    """One task at a time may use it."""

    _transport: asyncio.Transport

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._unread = b""
        self._is_writable = True
        self._has_ended = False
        self._error: Exception | None = None
        self._waiter: asyncio.Future[bool] | None = None

    @classmethod
    async def connect(cls, host: str, port: int, timeout_s: float) -> AsyncioStream:
        """Raises httpcore's `ConnectError` or `ConnectTimeout`."""
        loop = asyncio.get_running_loop()
        is_name = ":" not in host and not host.replace(".", "").isdecimal()
        with _connecting():
            async with asyncio.timeout(timeout_s):
                delay_s = NEXT_ADDRESS_S if is_name else None
                _, stream = await loop.create_connection(cls, host, port, happy_eyeballs_delay=delay_s)
        return stream

    # For httpcore

    async def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        while not self._unread and not self._has_ended:
            if not await self._wait(timeout):
                raise httpcore.ReadTimeout
        unread = self._unread
        if not unread and self._error is not None:
            raise httpcore.ReadError(self._error)
        self._unread = unread[max_bytes:]
        if len(unread) > BUFFER_BYTES >= len(self._unread) and not self._has_ended:
            self._transport.resume_reading()
        return unread[:max_bytes]

    async def write(self, buffer: bytes, timeout: float | None = None) -> None:
        for start in range(0, len(buffer), BUFFER_BYTES):
            if self._has_ended or self._transport.is_closing():
                raise httpcore.WriteError(self._error)
            self._transport.write(buffer[start : start + BUFFER_BYTES])
            while not self._is_writable and not self._has_ended:
                if not await self._wait(timeout):
                    raise httpcore.WriteTimeout

    async def aclose(self) -> None:
        if not self._has_ended:
            self._has_ended = True
            self._transport.abort()
            await asyncio.sleep(0)  # asyncio closes the socket in the next turn

    async def start_tls(
        self, ssl_context: ssl.SSLContext, server_hostname: str | None = None, timeout: float | None = None
    ) -> AsyncioStream:
        if self._unread or self._transport.is_closing():  # bytes that came in clear must never pass as an answer
            await self.aclose()
            raise httpcore.ConnectError
        with _connecting():
            async with asyncio.timeout(timeout):
                secure = await self._loop.start_tls(self._transport, self, ssl_context, server_hostname=server_hostname)
        if secure is None:  # it was closed right after the handshake
            raise httpcore.ConnectError(self._error)
        self._transport = secure
        return self

    def get_extra_info(self, info: str) -> Any:
        return self._is_readable() if info == "is_readable" else self._transport.get_extra_info(info)

    # For asyncio

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self._unread += data
        if len(self._unread) > BUFFER_BYTES:
            self._transport.pause_reading()
        self._wake()

    def connection_lost(self, exc: Exception | None) -> None:
        self._has_ended = True
        self._error = exc
        self._wake()

    def pause_writing(self) -> None:
        self._is_writable = False

    def resume_writing(self) -> None:
        self._is_writable = True
        self._wake()

    # Private

    def _is_readable(self) -> bool:
        """The loop may have been blocked while the replica closed an idle connection, so ask the socket too."""
        if self._unread or self._has_ended or self._transport.is_closing():
            return True
        sock = self._transport.get_extra_info("socket")
        if sock is None:  # TLS has yet to tell us of the end
            return True
        if not hasattr(select, "poll"):  # Windows
            return bool(select.select([sock], [], [], 0)[0])
        poll = select.poll()
        poll.register(sock, select.POLLIN)
        return bool(poll.poll(0))

    async def _wait(self, timeout_s: float | None) -> bool:
        """False if nothing happened in that time."""
        self._waiter = self._loop.create_future()
        timer = None if timeout_s is None else self._loop.call_later(timeout_s, self._wake, False)
        try:
            return await self._waiter
        finally:
            if timer is not None:
                timer.cancel()

    def _wake(self, in_time: bool = True) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(in_time)


@contextmanager
def _connecting() -> Iterator[None]:
    try:
        yield
    except TimeoutError:
        raise httpcore.ConnectTimeout from None
    except OSError as error:
        raise httpcore.ConnectError(error) from error
