"""A proxy that sends each connection to the next replica, and times out when a test says so."""

import asyncio
from contextlib import asynccontextmanager, suppress
from itertools import cycle

TIMED_OUT = b"HTTP/1.1 504 Gateway Timeout\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"


class Gateway:
    """For one client, which has one request at a time."""

    def __init__(self, addresses):
        self.url = ""
        self.requests = 0
        self.has_answer_begun = False
        self._addresses = cycle(addresses)
        self._open = []

    @asynccontextmanager
    async def serving(self):
        async with await asyncio.start_server(self._serve, "127.0.0.1", 0) as server:
            self.url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            try:
                yield self
            finally:
                self._close()

    def time_out(self):
        """As nginx does: 504 if it has passed nothing on yet, and else a broken connection."""
        if not self.has_answer_begun:
            self._open[-1][1].write(TIMED_OUT)
        self._close()

    def _close(self):
        while self._open:
            for writer in self._open.pop():
                writer.close()

    async def _serve(self, from_client, to_client):
        from_replica, to_replica = await asyncio.open_connection(*next(self._addresses).split(":"))
        self._open.append((to_replica, to_client))
        await asyncio.gather(self._pass(from_client, to_replica, True), self._pass(from_replica, to_client, False))

    async def _pass(self, reader, writer, is_request):
        with suppress(ConnectionError):
            while (data := await reader.read(65536)) and not writer.is_closing():
                self.requests += is_request and data.startswith(b"POST ")
                self.has_answer_begun = not is_request
                writer.write(data)
        writer.close()
