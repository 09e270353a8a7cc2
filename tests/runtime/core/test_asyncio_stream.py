"""The connection of the async client and the sinks, against a plain socket."""

import asyncio
import select
import socket
import ssl

import httpcore
import pytest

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
