"""Delays the connections between nodes on one host, also on a kernel without netem.

Each node runs under a group id of its own, by which the firewall redirects its connections with peers to a relay. So
neither system needs a setting for it. Only bytes are delayed: there is no loss, and TCP's handshake takes no time.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, closing, contextmanager, suppress

from anyio.from_thread import start_blocking_portal

from benchmarks.turns.cluster.cut import firewall_rule, in_group

FIRST_GROUP = 64990
READ_BYTES = 1 << 18


class Links:
    """The links between some nodes. A link has the longer round trip of its two ends."""

    def __init__(self, round_trips_s: Sequence[float]) -> None:
        self.round_trips_s = list(round_trips_s)
        """For each node. A change applies to open connections too."""

    @contextmanager
    def attached(self, node: int, peer_ports: Sequence[int]) -> Iterator[Sequence[str]]:
        """Relay the connections that this node opens to its peers. Yields what goes before its command.

        Raises:
            Missing: this machine cannot redirect connections.
        """
        group = FIRST_GROUP + node
        with start_blocking_portal() as portal, ExitStack() as stack:  # a thread, because the caller's loop may block
            for peer, port in enumerate(peer_ports):
                if peer != node:
                    relay = stack.enter_context(portal.wrap_async_context_manager(self.relay((node, peer), port)))
                    match = f"-p tcp --dport {port} -m owner --gid-owner {group}"
                    stack.enter_context(firewall_rule(f"OUTPUT -t nat {match} -j REDIRECT --to-ports {relay}"))
            yield in_group(group)

    @asynccontextmanager
    async def relay(self, ends: tuple[int, int], port: int) -> AsyncIterator[int]:
        """Yield a port that leads to `port`, with the delay of the link between these two nodes."""

        async def connected(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with closing(writer), suppress(OSError, asyncio.CancelledError):
                far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
                await asyncio.gather(self._carry(ends, reader, far_writer), self._carry(ends, far_reader, writer))

        with closing(await asyncio.start_server(connected, "127.0.0.1", 0)) as server:
            yield server.sockets[0].getsockname()[1]

    async def _carry(self, ends: tuple[int, int], reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Pass bytes on in order, each half a round trip after it came."""
        now = asyncio.get_running_loop().time
        under_way: asyncio.Queue[tuple[float, bytes] | None] = asyncio.Queue()

        async def receive() -> None:
            with suppress(OSError):
                while data := await reader.read(READ_BYTES):
                    under_way.put_nowait((now() + max(self.round_trips_s[end] for end in ends) / 2, data))
            under_way.put_nowait(None)

        async def deliver() -> None:
            with closing(writer):
                while (part := await under_way.get()) and not writer.is_closing():
                    due, data = part
                    await asyncio.sleep(due - now())
                    writer.write(data)

        await asyncio.gather(receive(), deliver())
