"""The HTTP sink: which connections are made, kept and given up; a look-up that is a search."""

import asyncio
import logging
import socket
from contextlib import suppress
from typing import Any

import pytest
from tests.runtime.sinks.endpoints import SHORT_S, WAIT_S, http, opened, serving, using
from tests.runtime.sinks.silent_address import begin_with_a_silent_address

from actonce.core.errors import SinkUnknown

pytestmark = pytest.mark.anyio


async def test_what_had_no_answer_in_time_does_not_arrive_later() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)  # the rest stays in the kernel of the sender
        async with using(f"http://127.0.0.1:{server.getsockname()[1]}", timeout_s=SHORT_S) as sink:
            with pytest.raises(SinkUnknown):
                await sink.publish("x" * 100_000, "k", 1, opened)
        await asyncio.sleep(0)  # the loop closes the socket in its next round
        received = await asyncio.to_thread(read_all, server)
    assert received < 100_000


def read_all(server: socket.socket) -> int:
    connection, _ = server.accept()
    received = 0
    with connection, suppress(ConnectionResetError):
        connection.settimeout(WAIT_S)
        while part := connection.recv(65_536):
            received += len(part)
    return received


@pytest.mark.parametrize(
    ("options", "connections"), [({}, 2), ({"dedupe_window_s": 60.0}, 1), ({"lookup_url": "http://a.example/{key}"}, 1)]
)
async def test_a_sink_that_cannot_settle_doubts_keeps_no_connection(options: dict[str, Any], connections: int) -> None:
    """A server may end it just when the next effect is on its way."""
    async with serving(http(200), http(200)) as server, using(server.url, **options) as sink:
        for _ in range(2):
            await sink.publish("x", "k", 1, opened)
    assert server.connections == connections


async def test_an_address_that_does_not_answer_does_not_hide_the_next(monkeypatch: pytest.MonkeyPatch) -> None:
    begin_with_a_silent_address(monkeypatch)
    async with serving(http(200, b"1")) as server, using(f"http://localhost:{server.port}") as sink:
        assert await sink.publish("x", "k", 1, opened) == 1


async def test_a_program_that_logs_everything_logs_no_secret_of_a_url(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    async with serving(http(200, b"1"), http(200, b"2")) as server:
        secret = f"http://bot:hidden@127.0.0.1:{server.port}/hidden"
        async with using(f"{secret}/send?to=1", lookup_url=f"{secret}/{{key}}?to=2") as sink:
            assert (await sink.publish("x", "k", 1, opened), await sink.lookup("k")) == (1, 2)
    assert [head.split()[1] for head in server.heads] == ["/hidden/send?to=1", "/hidden/k?to=2"]
    assert all("\r\nAuthorization: Basic " in head for head in server.heads)
    assert f"POST {server.url}" in caplog.text
    assert "hidden" not in caplog.text


async def test_a_search_that_finds_nothing_says_that_nothing_was_done() -> None:
    answers = (*[http(200, b"[]")] * 2, http(200, b'[{"id": 1}]'))  # the first lookup also asks with quotes
    async with serving(*answers) as server, using(server.url, lookup_url=server.url + "/posts?key={key}") as sink:
        assert [await sink.lookup("k"), await sink.lookup("k")] == [None, [{"id": 1}]]
