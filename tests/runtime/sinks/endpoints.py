"""A raw HTTP endpoint that can break the protocol, and the calls that publish to it."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

import pytest

from actonce.core.errors import GateClosed, SinkError
from actonce.sinks.http import HttpSink
from actonce_crdt import Json

WAIT_S = 20
SHORT_S = 1.0
BODY: Json = {"text": "hello"}


def http(status: int, content: bytes = b"", *headers: str) -> bytes:
    lines = [f"HTTP/1.1 {status} Reason", f"Content-Length: {len(content)}", *headers, "", ""]
    return "\r\n".join(lines).encode() + content


@dataclass
class Server:
    """Answers the requests one after the other with `answers`; then hangs."""

    answers: list[bytes]
    hang_up: bool = False
    """Close the connection after each answer, whatever its headers say."""
    port: int = 0
    heads: list[str] = field(default_factory=list)
    bodies: list[bytes] = field(default_factory=list)
    received_bytes: int = 0
    connections: int = 0
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    """A connection ended."""

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        try:
            while head := await self.head(reader):
                length = next((line for line in head.split("\r\n") if line.lower().startswith("content-length:")), ":0")
                body = await reader.read(int(length.partition(":")[2]))
                self.received_bytes += len(body)
                self.heads.append(head)
                self.bodies.append(body)
                if not self.answers:
                    await reader.read()  # until the client gives up
                    break
                writer.write(self.answers.pop(0))
                await writer.drain()
                if self.hang_up:
                    break
        except ConnectionResetError:  # the client gave up
            pass
        finally:
            writer.close()
            self.ended.set()

    async def head(self, reader: asyncio.StreamReader) -> str:
        try:
            head = await reader.readuntil(b"\r\n\r\n")
        except asyncio.IncompleteReadError as error:
            head = error.partial
        self.received_bytes += len(head)
        return head.decode()


@asynccontextmanager
async def serving(*answers: bytes, hang_up: bool = False, tls: Any = None) -> AsyncIterator[Server]:
    server = Server(list(answers), hang_up)
    tasks: set[asyncio.Task[None]] = set()

    def connected(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        tasks.add(asyncio.ensure_future(server.serve(reader, writer)))

    listener = await asyncio.start_server(connected, "127.0.0.1", 0, ssl=tls)
    server.port = listener.sockets[0].getsockname()[1]
    try:
        yield server
    finally:
        listener.close()
        await asyncio.wait_for(asyncio.gather(*tasks), WAIT_S)


@asynccontextmanager
async def using(url: str, **options: Any) -> AsyncIterator[HttpSink]:
    sink = HttpSink(url, **options)
    try:
        yield sink
    finally:
        await sink.aclose()


def opened() -> None:
    """A gate that lets everything pass."""


def closed() -> None:
    raise GateClosed("superseded")


async def published(*answers: bytes, hang_up: bool = False, **options: Any) -> Any:
    async with serving(*answers, hang_up=hang_up) as server, using(server.url, **options) as sink:
        return await sink.publish(BODY, "t1/0", 7, opened)


async def failing(*answers: bytes, hang_up: bool = False, **options: Any) -> SinkError:
    with pytest.raises(SinkError) as caught:
        await published(*answers, hang_up=hang_up, **options)
    return caught.value
