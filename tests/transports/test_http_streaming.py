"""Streamed HTTP answers."""

import asyncio

import anyio
import httpx
import pytest
from tests.transports.http_talk import WAIT_S, serving, talk

from actonce_transports import HttpResponse
from actonce_transports.http import Shortcut

pytestmark = pytest.mark.anyio
REQUEST = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n"


class Endless:
    """A handler whose answer never ends."""

    def __init__(self, part):
        self.part = part
        self.taken = 0
        self.shortcut = Shortcut()
        self.closed = asyncio.Event()

    async def __call__(self, request):
        return HttpResponse(stream=self.parts(), shortcut=self.shortcut)

    async def parts(self):
        try:
            yield b"first"
            while self.part:
                self.taken += len(self.part)
                yield self.part
            await anyio.sleep_forever()
        finally:
            self.closed.set()


async def begin(transport, request=REQUEST):
    host, _, port = transport.address.rpartition(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    writer.write(request)
    await reader.readuntil(b"first")
    return reader, writer


async def three_parts(request):
    async def parts():
        for part in (b"a", b"", b"b"):
            yield part
        if request.path == "/fail":
            raise ZeroDivisionError("planted")

    return HttpResponse(stream=parts())


async def test_the_connection_is_used_again_after_a_whole_answer():
    async with serving(three_parts) as transport:
        answers = await talk(transport, REQUEST + b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n")
    assert answers.count(b"1\r\na\r\n1\r\nb\r\n0\r\n\r\n") == 2


async def test_head_gets_the_headers_alone():
    async with serving(Endless(b"")) as transport:
        answer = await talk(transport, b"HEAD / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n")
    assert answer.startswith(b"HTTP/1.1 200")
    assert answer.partition(b"\r\n\r\n")[2] == b""


async def test_an_answer_that_fails_midway_does_not_look_whole(caplog):
    async with serving(three_parts) as transport, httpx.AsyncClient(trust_env=False) as client:
        with pytest.raises(httpx.TransportError):
            await client.get(f"http://{transport.address}/fail")
    assert "planted" in caplog.text


async def test_a_client_that_reads_nothing_stops_the_generator_and_is_cut():
    handler = Endless(bytes(64 * 1024))
    async with serving(handler, http_idle_s=0.3) as transport:
        with anyio.fail_after(WAIT_S):
            _, writer = await begin(transport)
            await handler.closed.wait()
        writer.transport.abort()
    assert handler.taken < 32 * 1024 * 1024  # what the sockets of both sides hold


async def test_a_client_that_leaves_closes_the_generator():
    handler = Endless(b"")
    async with serving(handler) as transport:
        with anyio.fail_after(WAIT_S):
            _, writer = await begin(transport)
            writer.transport.abort()
            await handler.closed.wait()


async def test_stopping_breaks_the_answer_off():
    handler = Endless(b"")
    with anyio.fail_after(WAIT_S):
        async with serving(handler) as transport:
            reader, writer = await begin(transport)
        assert handler.closed.is_set()
        assert b"0\r\n\r\n" not in await reader.read()
        writer.transport.abort()


@pytest.mark.parametrize("leaves", [True, False])
async def test_only_a_client_that_leaves_is_reported(leaves):
    left = asyncio.Event()

    async def handler(request):
        return HttpResponse(stream=Endless(b"").parts(), on_leave=left.set)

    async with serving(handler) as transport:
        _, writer = await begin(transport, REQUEST.replace(b"GET", b"POST"))
        if leaves:
            writer.close()
            await asyncio.wait_for(left.wait(), WAIT_S)
    writer.close()
    assert left.is_set() is leaves


async def test_a_handler_may_watch_for_its_client_to_leave_and_still_answers_a_half_closed_one():
    async def handler(request):
        left = asyncio.Event()
        request.watch_leaving(left.set)
        await left.wait()
        return HttpResponse(body=b"left")

    async with serving(handler) as transport, asyncio.timeout(WAIT_S):
        host, _, port = transport.address.rpartition(":")
        reader, writer = await asyncio.open_connection(host, int(port))
        writer.write(REQUEST.replace(b"GET", b"POST"))
        writer.write_eof()
        assert (await reader.read()).endswith(b"left")
    writer.close()


async def test_the_shortcut_is_open_only_while_the_client_keeps_up():
    handler = Endless(b"")
    part = bytes(64 * 1024)
    chunk = b"\r\n10000\r\n" + part
    async with serving(handler) as transport, asyncio.timeout(WAIT_S):
        reader, writer = await begin(transport)
        assert handler.shortcut.offer(bytes)
        taken = 0
        for _ in range(1_000):
            taken += handler.shortcut.offer(lambda: part)
            await asyncio.sleep(0)
        assert 0 < taken < 500  # what the sockets of both sides hold
        assert await reader.readexactly(taken * len(chunk)) == taken * chunk
        assert handler.shortcut.offer(lambda: part)
        writer.transport.abort()
        await handler.closed.wait()
        assert not handler.shortcut.offer(lambda: part)


async def test_an_answer_without_chunks_has_no_shortcut():
    handler = Endless(b"")
    async with serving(handler) as transport:
        _, writer = await begin(transport, REQUEST.replace(b"1.1", b"1.0"))
        assert not handler.shortcut.offer(lambda: b"part")
        writer.transport.abort()


async def test_a_part_that_cannot_be_encoded_costs_only_its_connection(caplog):
    handler = Endless(b"")
    async with serving(handler) as transport, asyncio.timeout(WAIT_S):
        _, writer = await begin(transport)
        assert not handler.shortcut.offer(lambda: bytes(1 // 0))
        await handler.closed.wait()
        writer.transport.abort()
    assert "ZeroDivisionError" in caplog.text
