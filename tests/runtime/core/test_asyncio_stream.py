"""The connection of the async client and the sinks, against a plain socket."""

import asyncio
import select
import socket
import ssl
from contextlib import suppress

import httpcore
import pytest

from actonce.core import asyncio_stream
from actonce.core.asyncio_stream import AsyncioStream

pytestmark = pytest.mark.anyio


@pytest.fixture
async def ends():
    with socket.create_server(("127.0.0.1", 0)) as server:
        stream = await AsyncioStream.connect("localhost", server.getsockname()[1], 30)
        with server.accept()[0] as other:
            other.setblocking(False)
            yield stream, other
            await stream.aclose()


async def test_a_reader_that_pauses_holds_the_sender_back_and_loses_nothing(ends):
    stream, other = ends
    sent = bytes(range(256)) * 200_000
    sending = asyncio.create_task(asyncio.get_running_loop().sock_sendall(other, sent))
    for _ in range(1000):
        await asyncio.sleep(0)
    assert not sending.done()
    sending.add_done_callback(lambda _: other.close())
    received = bytearray()
    while part := await stream.read(50_000, 30):
        received += part
    assert received == sent


async def test_a_frozen_replica_times_out_reads_and_writes(ends):
    stream, _ = ends
    with pytest.raises(httpcore.ReadTimeout):
        await stream.read(1, 0.01)
    with pytest.raises(httpcore.WriteTimeout):
        await stream.write(bytes(50_000_000), 0.01)


async def test_a_close_is_noticed_before_the_loop_has_run(ends):
    stream, other = ends
    assert not stream.get_extra_info("is_readable")
    other.close()
    select.select([stream.get_extra_info("socket")], [], [], 30)
    assert stream.get_extra_info("is_readable")


async def test_bytes_in_clear_never_enter_a_tls_connection(ends):
    stream, other = ends
    other.send(b"HTTP/1.1 200 OK\r\n\r\n")
    await stream.read(1, 30)
    with pytest.raises(httpcore.ConnectError):
        await stream.start_tls(ssl.create_default_context(), "localhost", 5)


def give_each_name(monkeypatch, *addresses):
    async def resolve(host, port, **_):
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (address, port)) for address in addresses]

    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", resolve)


async def test_a_name_whose_addresses_all_refuse_cannot_be_reached(monkeypatch):
    give_each_name(monkeypatch, "127.0.0.1", "127.0.0.1")
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with pytest.raises(httpcore.ConnectError, match="Errno"):
            await AsyncioStream.connect("localhost", closed.getsockname()[1], 30)


@pytest.mark.parametrize("turns", [*range(1, 12), 1000])
async def test_a_race_leaves_no_connection_open_whenever_it_is_cancelled(monkeypatch, turns):
    give_each_name(monkeypatch, *["127.0.0.1"] * 3)
    monkeypatch.setattr(asyncio_stream, "NEXT_ADDRESS_S", 0)
    with socket.create_server(("127.0.0.1", 0)) as server:
        connecting = asyncio.create_task(AsyncioStream.connect("localhost", server.getsockname()[1], 30))
        for _ in range(turns):
            await asyncio.sleep(0)
        connecting.cancel()
        with suppress(asyncio.CancelledError):
            await (await connecting).aclose()
        while select.select([server], [], [], 0)[0]:
            with server.accept()[0] as other, suppress(ConnectionResetError):
                other.settimeout(30)
                assert await asyncio.to_thread(other.recv, 1) == b""
