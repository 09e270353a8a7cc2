"""Replaces a link whose packets are being dropped, as soon as the network carries again.

After a partition, TCP carries again only when both sides have retransmitted. Each waits for up to a second, and longer
before Linux 6.15. Once keepalive has ended the link, an ordinary dial waits as long to repeat its SYN. Frequent new
connections have neither wait. They leave the stalled link up, so one that fails says nothing about the peer.
"""

import asyncio  # noqa: TID251 - a real transport, on asyncio's sockets and timers
import socket
from collections.abc import Callable

from .address import Address
from .connection import Connection, Hub
from .contract import Reach
from .dialer import Dialer, Unreached, close_in_forks

__all__ = ["Redialer"]

PERSIST_S = 900.0
"""After so long the host may be gone for good, and is left to the address's own dialer, which tries less often."""


class Redialer(Dialer):
    """Dials the host of a stalled link until there is a working link to that peer. It goes on if the link is lost."""

    def __init__(self, hub: Hub, link: Connection, address: Address, jitter: Callable[[], float]) -> None:
        super().__init__(hub, link.address, address, jitter)
        self._link = link
        self._host = link.host  # no lookup: the partition may have cut off DNS too

    async def _run(self) -> None:
        loop, timings = self._hub.loop, self._hub.timings
        ends = loop.time() + PERSIST_S
        self._link.is_replaceable = True
        try:
            while self._is_needed() and loop.time() < ends:
                began = loop.time()
                outcome = await self._attempt(0, others=True)
                if outcome.reach is Reach.OPEN and (link := self._hub.table.link(self._link.peer.name)) is not None:
                    link.is_replacement = link is not self._link
                if outcome.reach is not Reach.SILENT:
                    return
                await asyncio.sleep(began + timings.redial_s - loop.time())
        finally:
            self._link.is_replaceable = False

    def _is_needed(self) -> bool:
        current = self._hub.table.link(self._link.peer.name)
        return current is None or (current is self._link and current.socket.is_stalled)

    async def _open(self, factory: Callable[[], asyncio.BaseProtocol], *, skip: int, others: bool) -> None:
        try:
            async with asyncio.timeout(self._hub.timings.connect_s):
                sock = await first_connection(self._host, self._address.port, every_s=self._hub.timings.redial_s)
            transport, _ = await self._hub.loop.create_connection(factory, sock=sock)
        except OSError as exc:
            reach = Reach.REFUSED if isinstance(exc, ConnectionRefusedError) else Reach.SILENT
            raise Unreached(reach, f"{self._address} cannot be reached again: {exc}") from None
        close_in_forks(transport)


async def first_connection(host: str, port: int, *, every_s: float) -> socket.socket:
    """Begin a TCP connection to an IP address every `every_s`, and return the first that is made.

    TCP itself repeats its SYN only after a second. Earlier attempts go on, since a round trip may outlast `every_s`.
    Raises OSError when an attempt fails.
    """
    loop = asyncio.get_running_loop()
    attempts: dict[asyncio.Task[None], socket.socket] = {}
    try:
        while True:
            sock = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
            sock.setblocking(False)
            attempt = loop.create_task(loop.sock_connect(sock, (host, port)))
            attempts[attempt] = sock
            done, _ = await asyncio.wait(attempts, timeout=every_s, return_when=asyncio.FIRST_COMPLETED)
            for attempt in done:
                attempt.result()
                return attempts.pop(attempt)
    finally:
        for attempt, sock in attempts.items():
            _abandon(attempt, sock)


def _abandon(attempt: asyncio.Task[None], sock: socket.socket) -> None:
    """Cancel an attempt, and close its socket once the loop no longer watches it."""

    def close(attempt: asyncio.Task[None]) -> None:
        if not attempt.cancelled():
            attempt.exception()  # or asyncio logs it
        sock.close()

    attempt.cancel()
    attempt.add_done_callback(close)
