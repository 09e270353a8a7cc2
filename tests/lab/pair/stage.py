"""Two replicas and their tie-breaker, each on a host of its own on the lab's wire."""

import asyncio
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

from tests.lab.stage import Stage

NAMES = "ab"
STORE_NODE = 3
HOSTS = 4
"""Ours, the two replicas', and the store's."""
WORK_S = 0.5
SLOTS = 500
"""So many that no task waits for one, which would count as part of a failover."""
READ_BYTES = 65_536
KEEPALIVES = (b"PING\r\n", b"PONG\r\n")
"""A client of NATS sends these on an idle connection too."""


class PairStage(Stage):
    """The store runs outside. Its host relays each connection to it, and counts what the replicas send."""

    def __init__(self, folder, nodes, store):
        self.bytes_to_store = 0
        self._store = store
        self._store_host = nodes[STORE_NODE]
        url = store.url.replace("127.0.0.1", self._store_host.address)
        environment = {"ACTONCE_BENCH_WORK_S": str(WORK_S)}
        super().__init__(folder, nodes, 1, environment, {}, names=NAMES, options=[f"--lock={url}", f"--slots={SLOTS}"])

    async def launch(self):
        with ThreadPoolExecutor(1) as thread:  # it enters the store's namespace for good, and the socket stays there
            listener = thread.submit(self._listen_on_the_stores_host).result()
        self.stack.enter_context(closing(await asyncio.start_server(self._relay, sock=listener)))
        await super().launch()
        await self.until_paired()

    async def until_paired(self):
        """Wait until both replicas say that the pair can lose either."""

        async def is_paired():
            return all(status["locks"]["is_armed"] for status in await self.statuses())

        await self.until_whole()
        await self.until("the pair to be able to lose either replica", is_paired, interval_s=0.1)

    def _listen_on_the_stores_host(self):
        self._store_host.enter()
        return socket.create_server((self._store_host.address, self._store.port))

    async def _relay(self, from_replica, to_replica):
        with suppress(asyncio.CancelledError), closing(to_replica):
            from_store, to_store = await asyncio.open_connection("127.0.0.1", self._store.port)
            await asyncio.gather(self._copy(from_replica, to_store, counts=True), self._copy(from_store, to_replica))

    async def _copy(self, reader, writer, counts=False):
        with suppress(OSError), closing(writer):
            while data := await reader.read(READ_BYTES):
                if counts and data not in KEEPALIVES:
                    self.bytes_to_store += len(data)
                writer.write(data)
