"""Serves HTTP on a listener, and sends it raw requests."""

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress

import anyio

from actonce_transports import HttpRequest, HttpResponse, Identity, Timings, WebsocketTransport
from actonce_transports.contract_tools import Recorder
from actonce_transports.http import HttpGuard

from .meshes import SECRET

WAIT_S = 10.0


async def echo(request: HttpRequest) -> HttpResponse:
    if request.path == "/fail":
        raise ZeroDivisionError("planted")
    if request.path == "/bad":
        return HttpResponse(200, b"", {"x": "line\nbreak"})
    if request.path == "/odd":
        return HttpResponse(204, b"no content")
    told = {
        "method": request.method,
        "path": request.path,
        "query": dict(request.query),
        "idempotency-key": request.headers.get("idempotency-key"),
        "body": len(request.body),
        "loopback": request.loopback,
    }
    return HttpResponse(202 if request.method == "POST" else 200, json.dumps(told).encode(), {"Content-Type": "a/b"})


def agree(head: HttpRequest) -> HttpResponse | None:
    return None


@asynccontextmanager
async def serving(
    handler: Callable[[HttpRequest], object] | None = echo, guard: HttpGuard = agree, **timings: float
) -> AsyncIterator[WebsocketTransport]:
    waits = Timings(close_s=0.5, **timings)
    transport = WebsocketTransport("127.0.0.1:0", SECRET, handler, guard=guard, timings=waits)  # type: ignore[arg-type]
    await transport.start(Identity("a"), Recorder())
    try:
        yield transport
    finally:
        await transport.stop()


async def talk(transport: WebsocketTransport, data: bytes, *, end: bool = False) -> bytes:
    """Send bytes, read until the server closes."""
    host, _, port = transport.address.rpartition(":")
    with anyio.fail_after(WAIT_S):
        reader, writer = await asyncio.open_connection(host, int(port))
        writer.write(data)
        if end:
            writer.write_eof()
        try:
            answer = await reader.read()
        except ConnectionResetError:
            answer = b""
        writer.close()
        with suppress(ConnectionResetError, BrokenPipeError):
            await writer.wait_closed()
        return answer
