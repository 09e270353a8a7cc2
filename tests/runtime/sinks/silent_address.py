"""Gives a host a first address that never answers."""

import asyncio
import socket
from typing import Any

import pytest


def begin_with_a_silent_address(monkeypatch: pytest.MonkeyPatch) -> None:
    """Any name has two addresses: one of this kind, as that of IPv6 where it leads nowhere, and this host's."""
    loop = asyncio.get_running_loop()
    silent, connect, create = "127.0.0.2", loop.sock_connect, loop.create_connection

    async def resolve(host: str, port: int, **_: Any) -> list[Any]:
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (address, port)) for address in (silent, "127.0.0.1")]

    async def reach(sock: socket.socket, address: tuple[str, int]) -> None:
        await (asyncio.Event().wait() if address[0] == silent else connect(sock, address))

    async def create_connection(protocol: Any, host: str, port: int, **options: Any) -> Any:
        return await (asyncio.Event().wait() if host == silent else create(protocol, host, port, **options))

    monkeypatch.setattr(loop, "create_connection", create_connection)  # uvloop's does not use `sock_connect`
    monkeypatch.setattr(loop, "getaddrinfo", resolve)
    monkeypatch.setattr(loop, "sock_connect", reach)
