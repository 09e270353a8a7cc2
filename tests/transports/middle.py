"""A recording proxy in front of one of the test's own replicas. It can also block TLS, or end it."""

import asyncio
import contextlib
import ssl
from enum import Enum, auto

from actonce_transports import Tls
from actonce_transports.connection_tls import TLS_FIRST_BYTE
from actonce_transports.tls import server_identity


class Mode(Enum):
    FORWARD = auto()
    BLOCK_TLS = auto()
    """Cuts a connection that begins with TLS."""
    SWAP_CERTIFICATE = auto()
    """Ends TLS with a certificate of its own, and forwards with TLS."""
    STRIP_TLS = auto()
    """Ends TLS, and forwards in clear."""


class Middle:
    """`async with Middle(target) as middle`. `seen` holds all that it could read, in both directions."""

    def __init__(self, target, mode=Mode.FORWARD, *, tls=None, rewrite=lambda data: data):
        self.target = target
        self.mode = mode
        self.rewrite = rewrite
        """Applied to what the target sends."""
        self.blocks_left = float("inf")
        self.seen = bytearray()
        self._tls = tls or Tls()
        self._tasks = set()

    async def __aenter__(self):
        ends_tls = self.mode in (Mode.SWAP_CERTIFICATE, Mode.STRIP_TLS)
        context = server_identity(self._tls).context if ends_tls else None
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", 0, ssl=context)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *_):
        self._server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await asyncio.sleep(0)

    def _accept(self, reader, writer):
        task = asyncio.create_task(self._forward(reader, writer))
        task.add_done_callback(lambda _: writer.transport.abort())
        self._tasks.add(task)

    async def _forward(self, reader, writer):
        with contextlib.suppress(OSError):
            first = await reader.read(1 << 16)
            if self.mode is Mode.BLOCK_TLS and first.startswith(TLS_FIRST_BYTE) and self.blocks_left:
                self.blocks_left -= 1
                return
            host, _, port = self.target.rpartition(":")
            context = trusting_context() if self.mode is Mode.SWAP_CERTIFICATE else None
            far_reader, far_writer = await asyncio.open_connection(host, int(port), ssl=context)
            try:
                self.seen += first
                far_writer.write(first)
                await asyncio.gather(
                    self._pump(reader, far_writer, bytes), self._pump(far_reader, writer, self.rewrite)
                )
            finally:
                far_writer.transport.abort()

    async def _pump(self, reader, writer, rewrite):
        with contextlib.suppress(OSError):
            while data := await reader.read(1 << 16):
                self.seen += data
                writer.write(rewrite(data))
                await writer.drain()
        writer.close()


def trusting_context():
    """Accepts any certificate, as `curl --insecure` does."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def claim_old_release(data):
    """A `rewrite` that lowers the version in a listener's HELLO."""
    return data.replace(b"ACTONCE\x02", b"ACTONCE\x01")
