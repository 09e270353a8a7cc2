"""An HTTP proxy on the loopback interface."""

import asyncio
from contextlib import asynccontextmanager, suppress
from urllib.parse import urlsplit

from tests.runtime.sinks.endpoints import WAIT_S


@asynccontextmanager
async def proxying(*, refusal=b""):
    """Yields its URL and the heads that it got. It connects to ports of this host only."""
    heads = []
    tasks = []

    async def copy(reader, writer):
        with suppress(ConnectionError):
            while data := await reader.read(65_536):
                writer.write(data)
        writer.close()

    async def serve(reader, writer):
        tasks.append(asyncio.current_task())
        head = await reader.readuntil(b"\r\n\r\n")
        heads.append(head.decode())
        if refusal:
            writer.write(refusal)
            writer.close()
            return
        method, target, _ = heads[-1].split(maxsplit=2)
        port = urlsplit(f"//{target}" if method == "CONNECT" else target).port
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
        if method == "CONNECT":
            writer.write(b"HTTP/1.1 200 Connection established\r\n\r\n")
        else:
            far_writer.write(head)
        await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        yield f"http://bot:p%40ss@127.0.0.1:{server.sockets[0].getsockname()[1]}", heads
        await asyncio.wait_for(asyncio.gather(*tasks), WAIT_S)
