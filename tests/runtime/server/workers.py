"""Starts a replica with worker processes, and a task that hangs in one of them."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace

from tests.runtime.server.process_agent import agent

from actonce import LAN, Replica

WAIT_S = 90


def start(tmp_path, declared=agent, **settings):
    settings = replace(LAN, retry_wait_s=0.001, **settings)
    return Replica(declared, name="a", data=tmp_path / "data", listen="127.0.0.1:0", new=True, settings=settings)


@asynccontextmanager
async def hanging(replica, kind):
    """Yields the handle of a task that hangs. On exit, its worker and that worker's child must be gone."""
    connections = asyncio.Queue()
    server = await asyncio.start_server(lambda *streams: connections.put_nowait(streams), "127.0.0.1", 0)
    async with server, asyncio.timeout(WAIT_S):
        handle = await replica.submit(kind, server.sockets[0].getsockname()[1])
        reader, writer = await connections.get()
        if kind == "hang":
            assert await reader.read(1) == b"!"
        yield handle
        await reader.read()
        writer.close()
