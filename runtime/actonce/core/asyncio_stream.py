"""An asyncio connection behind httpcore's interface, for the async client and the sinks, on any event loop.

**A write reaches the socket in the step in which it was asked for**, so no `await` separates a sink's gate from the
socket. httpcore's own backend yields to the loop before each write. It also opens a cancel scope and registers the
socket anew for every read, which for a stream of tokens costs more than all the rest of the client.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - a real connection, on the caller's loop
import select
import socket
import ssl
import struct
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from ipaddress import ip_address
from itertools import zip_longest
from typing import Any, cast

import httpcore

BUFFER_BYTES = 64 * 1024
"""With more than this unread, the socket is not read, so a slow reader slows the other end's writes."""
NEXT_ADDRESS_S = 0.25
"""When a name has several addresses, how long one is tried alone (RFC 8305)."""
CLOSED = "the connection was closed"


class AsyncioStream(asyncio.Protocol, httpcore.AsyncNetworkStream):
    """One task at a time may use it."""

    _transport: asyncio.Transport

    def __init__(self) -> None:
        self.drops_unsent = False
        """Whether a request that has no answer yet is dropped when the connection is closed, or the process dies."""
        self._loop = asyncio.get_running_loop()
        self._unread = b""
        self._is_writable = True
        self._has_ended = False
        self._error: Exception | None = None
        self._waiter: asyncio.Future[bool] | None = None

    @classmethod
    async def connect(cls, host: str, port: int, timeout_s: float | None) -> AsyncioStream:
        """Raises httpcore's `ConnectError` or `ConnectTimeout`."""
        with connection_errors():
            async with asyncio.timeout(timeout_s):
                addresses = await _addresses_of(host, port)
                if len(addresses) == 1:
                    return await cls._connect_to(addresses[0], port)
                return await cls._race(addresses, port)

    @classmethod
    async def _connect_to(cls, address: str, port: int) -> AsyncioStream:
        _, stream = await asyncio.get_running_loop().create_connection(cls, address, port)
        return stream

    @classmethod
    async def _race(cls, addresses: list[str], port: int) -> AsyncioStream:
        """Return the first connection, so that an address that does not answer cannot use up the time of the others.

        asyncio has the option `happy_eyeballs_delay` for this, but uvloop refuses it.
        """
        untried = addresses.copy()
        attempts: list[asyncio.Task[AsyncioStream]] = []
        pending: set[asyncio.Task[AsyncioStream]] = set()
        try:
            while untried or pending:
                if untried:
                    attempts.append(asyncio.create_task(cls._connect_to(untried.pop(0), port)))
                    pending.add(attempts[-1])
                patience_s = NEXT_ADDRESS_S if untried else None
                done, pending = await asyncio.wait(pending, timeout=patience_s, return_when=asyncio.FIRST_COMPLETED)
                for attempt in done:
                    if attempt.exception() is None:
                        attempts.remove(attempt)
                        return attempt.result()
            reasons = dict.fromkeys(str(attempt.exception()) for attempt in attempts)
            raise OSError("; ".join(reasons))
        finally:
            for loser in attempts:
                loser.cancel()
                loser.add_done_callback(cls._close_loser)

    @staticmethod
    def _close_loser(attempt: asyncio.Task[AsyncioStream]) -> None:
        if not attempt.cancelled() and attempt.exception() is None:
            attempt.result()._transport.abort()

    # For httpcore

    async def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        while not self._unread and not self._has_ended:
            if not await self._wait(timeout):
                raise httpcore.ReadTimeout
        unread = self._unread
        if not unread and self._error is not None:
            raise httpcore.ReadError(self._error)
        if unread and self.drops_unsent:
            self._reset_at_end(False)
        self._unread = unread[max_bytes:]
        if len(unread) > BUFFER_BYTES >= len(self._unread) and not self._has_ended:
            self._transport.resume_reading()
        return unread[:max_bytes]

    async def write(self, buffer: bytes, timeout: float | None = None) -> None:
        for start in range(0, len(buffer), BUFFER_BYTES):
            if self._has_ended or self._transport.is_closing():
                raise httpcore.WriteError(self._error or CLOSED)
            self._transport.write(buffer[start : start + BUFFER_BYTES])
            if self.drops_unsent:
                self._reset_at_end(True)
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
            raise httpcore.ConnectError("the other end has spoken or hung up before the TLS handshake")
        with connection_errors():
            async with asyncio.timeout(timeout):
                secure = await self._loop.start_tls(self._transport, self, ssl_context, server_hostname=server_hostname)
        if secure is None:  # it was closed right after the handshake
            raise httpcore.ConnectError(self._error or CLOSED)
        self._transport = secure
        return self

    def get_extra_info(self, info: str) -> Any:
        return self._is_readable() if info == "is_readable" else self._transport.get_extra_info(info)

    # For asyncio

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        # uvloop before 0.23 keeps a write that is below this limit until the loop's turn ends, however long that takes.
        self._transport.set_write_buffer_limits(0)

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

    def _reset_at_end(self, resets: bool) -> None:
        """Without a reset, the kernel goes on sending what it holds after the socket is closed, for up to minutes."""
        sock = None if self._has_ended or self._transport.is_closing() else self._transport.get_extra_info("socket")
        if sock is not None:
            with suppress(OSError):  # macOS minds if the peer has reset it meanwhile
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0))

    def _is_readable(self) -> bool:
        """The loop may have been blocked while the server closed an idle connection, so ask the socket too."""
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


def all_addresses(host: str) -> dict[str, float]:
    """Return the options by which `create_connection` races a name's addresses, for a library that connects by itself.

    An IP address gets no such race, which leaves its socket to the garbage collector if it is cancelled as it connects.
    """
    is_own_loop = isinstance(asyncio.get_running_loop(), asyncio.BaseEventLoop)  # uvloop refuses the option
    return {"happy_eyeballs_delay": NEXT_ADDRESS_S} if is_own_loop and not _is_ip_address(host) else {}


def _is_ip_address(host: str) -> bool:
    with suppress(ValueError):
        ip_address(host)
        return True
    return False


async def _addresses_of(host: str, port: int) -> list[str]:
    """Return the IP addresses of a host. IPv6 and IPv4 take turns, since one of them may lead nowhere."""
    if _is_ip_address(host):
        return [host]
    by_family: dict[int, list[str]] = {}
    for family, _, _, _, address in await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM):
        interface = f"%{address[3]}" if len(address) == 4 and address[3] else ""  # of a link-local IPv6 address
        by_family.setdefault(family, []).append(f"{address[0]}{interface}")
    return [address for turn in zip_longest(*by_family.values()) for address in turn if address is not None]


@contextmanager
def connection_errors() -> Iterator[None]:
    """Raise httpcore's errors for a connection that could not be made."""
    try:
        yield
    except TimeoutError:
        raise httpcore.ConnectTimeout from None
    except (OSError, UnicodeError) as error:  # TLS errors too, and names that DNS cannot hold
        raise httpcore.ConnectError(error) from error
