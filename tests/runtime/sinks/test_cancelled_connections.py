"""A sink that is stopped while it connects leaves no socket open."""

import asyncio
import socket
from contextlib import suppress

import pytest

from actonce.sinks import http_stream


@pytest.mark.anyio
@pytest.mark.parametrize("turns", range(1, 12))
async def test_a_cancelled_connection_is_closed(turns, monkeypatch):
    loop = asyncio.get_running_loop()
    connect = loop.sock_connect
    opened = []
    monkeypatch.setattr(loop, "sock_connect", lambda one, address: opened.append(one) or connect(one, address))
    with socket.create_server(("127.0.0.1", 0)) as server:
        connecting = asyncio.create_task(http_stream._connect(*server.getsockname(), None))
        for _ in range(turns):
            await asyncio.sleep(0)
        connecting.cancel()
        with suppress(asyncio.CancelledError):
            await (await connecting).aclose()
        for _ in range(5):
            await asyncio.sleep(0)
    assert [one for one in opened if one.fileno() >= 0] == []
