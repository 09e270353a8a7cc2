"""Plain HTTP on a replica's port."""

import asyncio
import multiprocessing
import time
from collections.abc import AsyncIterator

import anyio
import httpx
import pytest
from tests.transports.http_talk import WAIT_S, agree, echo, serving, talk

from actonce.sim.loop import VirtualLoop
from actonce_transports import HTTP_BODY_BYTES_MAX, HttpRequest, HttpResponse, Timings
from actonce_transports.http import is_websocket
from actonce_transports.listener_http import HttpConnection

pytestmark = pytest.mark.anyio


async def test_get_and_post_with_keep_alive() -> None:
    async with serving() as transport, httpx.AsyncClient(base_url=f"http://{transport.address}") as client:
        got = await client.get("/a%20b", params={"x": "1", "y": ""})
        assert got.status_code == 200
        assert got.headers["content-type"] == "a/b"
        assert got.json() | {"path": "/a b", "query": {"x": "1", "y": ""}, "loopback": True} == got.json()
        for size in (0, 1, 100_000, HTTP_BODY_BYTES_MAX):
            posted = await client.post("/tasks", content=bytes(size), headers={"Idempotency-Key": "k"})
            assert posted.status_code == 202
            assert posted.json() | {"method": "POST", "body": size, "idempotency-key": "k"} == posted.json()
        assert transport._listener is not None
        assert len(transport._listener.http) == 1, "one connection served them all"


async def test_a_chunked_body_is_put_together() -> None:
    async def chunks() -> AsyncIterator[bytes]:
        for _ in range(10):
            yield b"x" * 100

    async with serving() as transport, httpx.AsyncClient() as client:
        assert (await client.post(f"http://{transport.address}/", content=chunks())).json()["body"] == 1000


@pytest.mark.parametrize("chunked", [False, True])
async def test_a_body_that_is_too_large_is_413(chunked: bool) -> None:
    size = HTTP_BODY_BYTES_MAX + 1

    async def chunks() -> AsyncIterator[bytes]:
        for _ in range(size // 1000 + 1):
            yield bytes(1000)

    async with serving() as transport, httpx.AsyncClient() as client:
        answer = await client.post(f"http://{transport.address}/", content=chunks() if chunked else bytes(size))
        assert answer.status_code == 413


async def test_a_guard_refuses_a_body_before_it_comes() -> None:
    def guard(head: HttpRequest) -> HttpResponse | None:
        return HttpResponse(401) if head.path != "/open" else None

    async with serving(guard=guard) as transport, httpx.AsyncClient(base_url=f"http://{transport.address}") as client:
        for announced in (b"Content-Length: 9\r\nExpect: 100-continue", b"Transfer-Encoding: chunked"):
            answer = await talk(transport, b"POST / HTTP/1.1\r\nHost: x\r\n" + announced + b"\r\n\r\n")
            assert answer.split(b" ", 2)[1] == b"401"
        assert (await client.post("/open", content=b"x")).status_code == 202
        assert (await client.post("/")).status_code == 202, "without a body the handler decides"


class Counting:
    """A `BodyReader` that keeps one byte of each thousand, and refuses an "x"."""

    def __init__(self) -> None:
        self.size = 0
        self.closed = anyio.Event()

    def feed(self, data: bytes) -> HttpResponse | None:
        self.size += len(data)
        return HttpResponse(413) if b"x" in data else None

    def finish(self) -> bytes:
        return bytes(self.size // 1000)

    def close(self) -> None:
        assert not self.closed.is_set()
        self.closed.set()


@pytest.mark.parametrize(
    ("body", "answer"),
    [(bytes(3_000_000), b'"body": 3000'), (b"x", b" 413 "), (b"cut", b"")],
    ids=["whole", "x", "cut"],
)
async def test_a_reader_takes_a_body_of_any_size_and_is_closed_however_that_ends(body: bytes, answer: bytes) -> None:
    reader = Counting()
    async with serving(guard=lambda head: reader) as transport:
        head = b"POST / HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 3000000\r\n\r\n"
        assert answer in await talk(transport, head + body, end=True)
        with anyio.fail_after(WAIT_S):
            await reader.closed.wait()


class Waiting(Counting):
    """A `WaitingReader` that takes nothing until it is told to."""

    def __init__(self, refusal: HttpResponse | None) -> None:
        super().__init__()
        self.refusal = refusal
        self.waits = anyio.Event()
        self.may_go_on = anyio.Event()

    def must_wait(self) -> bool:
        return not self.may_go_on.is_set()

    async def wait(self) -> HttpResponse | None:
        self.waits.set()
        await self.may_go_on.wait()
        return self.refusal


@pytest.mark.parametrize(("refusal", "answer"), [(None, b'"body": 3000'), (HttpResponse(503), b" 503 ")])
async def test_a_body_is_not_read_while_its_reader_waits(refusal: HttpResponse | None, answer: bytes) -> None:
    reader = Waiting(refusal)
    async with serving(guard=lambda head: reader) as transport:
        head = b"POST / HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 3000000\r\n\r\n"
        talking = asyncio.create_task(talk(transport, head + bytes(3_000_000)))
        await reader.waits.wait()
        assert b" 200 " in await talk(transport, b"GET / HTTP/1.0\r\n\r\n")
        assert reader.size == 0
        reader.may_go_on.set()
        assert answer in await talking
    assert reader.closed.is_set()


@pytest.mark.parametrize("reads", [True, False], ids=["read", "left"])
async def test_a_large_answer_is_written_as_its_client_reads_and_holds_back_the_next(reads: bool) -> None:
    body = bytes(32 << 20)  # more than the sockets hold
    begun, ended = [], anyio.Semaphore(0)

    async def large(request: HttpRequest) -> HttpResponse:
        begun.append(request.path)
        request.after_answer(ended.release)
        return HttpResponse(200, body)

    async with serving(large) as transport:
        host, _, port = transport.address.rpartition(":")
        with anyio.fail_after(6 * WAIT_S):
            async with await anyio.connect_tcp(host, int(port)) as stream:
                await stream.send(b"GET /1 HTTP/1.1\r\nHost: x\r\n\r\nGET /2 HTTP/1.0\r\n\r\n")
                size = len(await stream.receive())
                (connection,) = transport._listener.http
                assert (begun, ended.value) == (["/1"], 0)
                assert connection._transport.get_write_buffer_size() < 1 << 20
                if reads:
                    assert size + sum([len(part) async for part in stream]) > 2 * len(body)
            for _ in begun:
                await ended.acquire()


async def test_a_stream_that_falls_short_of_its_length_ends_its_connection(caplog: pytest.LogCaptureFixture) -> None:
    async def parts() -> AsyncIterator[bytes]:
        yield b"half"

    async def short(request: HttpRequest) -> HttpResponse:
        return HttpResponse(headers={"content-length": "8"}, stream=parts())

    async with serving(short) as transport:
        assert (await talk(transport, b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")).endswith(b"half")
    assert "cannot go on" not in caplog.text


@pytest.mark.parametrize(("refusal", "status"), [(None, b"202"), (HttpResponse(401), b"401")])
async def test_an_upload_gets_more_time_as_it_goes_on_even_if_it_is_refused(
    refusal: HttpResponse | None, status: bytes
) -> None:
    """A browser reads the answer only after its upload, which takes minutes on a phone."""
    part = bytes(32 << 20)  # more than the sockets hold, so the server has read from it when it is sent
    async with serving(guard=lambda head: refusal or Counting()) as transport:
        host, _, port = transport.address.rpartition(":")
        async with await anyio.connect_tcp(host, int(port)) as stream:
            await stream.send(b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n" % (2 * len(part) + 1))
            await stream.send(part)
            halfway = anyio.current_time()
            await stream.send(part)
            (connection,) = transport._listener.http
            assert connection._timer.when() >= halfway + Timings().http_idle_s
            await stream.send(b"0")
            assert (await stream.receive()).split()[1] == status


@pytest.mark.parametrize("path", ["/fail", "/bad"])
async def test_a_handler_that_fails_is_500_and_logged(path: str, caplog: pytest.LogCaptureFixture) -> None:
    async with serving() as transport, httpx.AsyncClient() as client:
        answer = await client.get(f"http://{transport.address}{path}")
        assert answer.status_code == 500
        assert answer.text.count("\n") == 1
        assert "planted" not in answer.text
        assert f"the handler of GET {path} raised" in caplog.text
        assert (await client.get(f"http://{transport.address}/")).status_code == 200


async def test_what_cannot_be_sent_costs_its_connection_and_no_more(caplog: pytest.LogCaptureFixture) -> None:
    faults: list[object] = []
    asyncio.get_running_loop().set_exception_handler(lambda loop, context: faults.append(context))
    async with serving() as transport, httpx.AsyncClient() as client:
        assert b"no content" not in await talk(transport, b"GET /odd HTTP/1.1\r\nHost: x\r\n\r\n")
        assert "cannot go on" in caplog.text
        assert (await client.get(f"http://{transport.address}/")).status_code == 200
    assert not faults


async def test_without_a_handler_there_are_no_pages() -> None:
    async with serving(None) as transport, httpx.AsyncClient() as client:
        assert (await client.get(f"http://{transport.address}/")).status_code == 404


@pytest.mark.parametrize(
    ("request_bytes", "status"),
    [
        (b"PUT / HTTP/1.1\r\nHost: x\r\n\r\n", b"405"),
        (b"HEAD / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", b"200"),
        (b"HEAD / HTTP/1.0\r\n\r\n", b"200"),
        (b"GET / HTTP/1.1\r\n\r\n", b"400"),
        (b"GET x HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", b"400"),
        (b"nonsense\r\n\r\n", b"400"),
        (b"GET / HTTP/1.1\r\nHost: x\r\nX: " + b"y" * 20000, b"431"),
        (b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: -1\r\n\r\n", b"400"),
        (b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: " + b"9" * 18 + b"\r\n\r\n", b"413"),
        (b"GET /?" + b"a=1&" * 200 + b" HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", b"400"),
        (b"GET / HTTP/1.0\r\n\r\n", b"200"),
        (b"GET / HTTP/1.1\nHost: x\nConnection: close\n\n", b"200"),
    ],
)
async def test_requests_on_the_edge(request_bytes: bytes, status: bytes) -> None:
    async with serving() as transport:
        assert (await talk(transport, request_bytes)).split(b" ", 2)[1] == status


async def test_pipelined_requests_are_answered_in_order() -> None:
    async with serving() as transport:
        one = b"GET /%d HTTP/1.1\r\nHost: x\r\n%s\r\n"
        answer = await talk(transport, one % (1, b"") + one % (2, b"") + one % (3, b"Connection: close\r\n"))
        positions = [answer.index(b'"/%d"' % number) for number in (1, 2, 3)]
        assert positions == sorted(positions)


async def test_a_client_that_half_closes_gets_its_answer() -> None:
    async with serving() as transport:
        assert b"200" in await talk(transport, b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", end=True)


async def test_expect_continue_is_answered() -> None:
    async with serving() as transport:
        head = b"POST / HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 1\r\nExpect: 100-continue\r\n\r\n"
        host, _, port = transport.address.rpartition(":")
        with anyio.fail_after(WAIT_S):
            reader, writer = await asyncio.open_connection(host, int(port))
            writer.write(head)
            assert b"100" in await reader.readuntil(b"\r\n\r\n")
            writer.write(b"x")
            assert b"202" in await reader.read()
            writer.close()
            await writer.wait_closed()


@pytest.mark.parametrize("start", [b"", b"G", b"GET / HTTP/1.1\r\nHost: x\r\n"])
async def test_a_head_that_never_comes_is_cut_off(start: bytes) -> None:
    async with serving(handshake_s=0.05) as transport:
        assert await talk(transport, start) == b""


async def test_a_body_that_never_comes_is_cut_off() -> None:
    async with serving(http_idle_s=0.05) as transport:
        assert await talk(transport, b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\nhalf") == b""


@pytest.mark.slow
@pytest.mark.parametrize(("files", "kept"), [(256, 96), (1200, 450)])
async def test_those_who_wait_leave_a_place_for_others(files, kept, monkeypatch) -> None:
    monkeypatch.setattr("os.sysconf", {"SC_OPEN_MAX": files}.get)
    waiting = 0

    async def patient(request: HttpRequest) -> HttpResponse:
        nonlocal waiting
        if request.path == "/wait" and not request.crowded:
            waiting += 1
            await anyio.Event().wait()
        return HttpResponse(503 if request.crowded else 200)

    async with serving(patient) as transport:
        host, _, port = transport.address.rpartition(":")
        writers = [(await asyncio.open_connection(host, int(port)))[1] for _ in range(kept)]
        for writer in writers:
            writer.write(b"GET /wait HTTP/1.1\r\nHost: x\r\n\r\n")
        with anyio.fail_after(WAIT_S):
            while waiting < kept:
                await anyio.lowlevel.checkpoint()
        for _ in range(files // 2 - kept + 1):
            assert (await talk(transport, b"GET /wait HTTP/1.1\r\nHost: x\r\n\r\n")).split(b" ", 2)[1] == b"503"
        for writer in writers:
            writer.close()


async def test_large_bodies_and_peers_have_a_limit_of_their_own(monkeypatch) -> None:
    monkeypatch.setattr("actonce_transports.listener.CONNECTIONS_MAX", 1)

    async def accept(request: HttpRequest) -> HttpResponse:
        return HttpResponse(200)

    head = b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 20000\r\n"
    large = head + b"Connection: close\r\n\r\n" + bytes(20_000)
    small = b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nConnection: close\r\n\r\nx"
    async with serving(accept) as transport:
        host, _, port = transport.address.rpartition(":")
        reader, writer = await asyncio.open_connection(host, int(port))
        writer.write(head + b"Expect: 100-continue\r\n\r\n")
        await reader.readuntil(b"\r\n\r\n")
        assert (await talk(transport, large)).startswith(b"HTTP/1.1 503")
        assert (await talk(transport, small)).startswith(b"HTTP/1.1 200")
        writer.write(bytes(20_000))
        await reader.readuntil(b"\r\n\r\n")
        assert (await talk(transport, large)).startswith(b"HTTP/1.1 200")
        writer.close()
        monkeypatch.setattr("actonce_transports.listener.CONNECTIONS_MAX", 0)
        assert await talk(transport, b"GET / HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\n\r\n") == b""


async def test_who_has_gone_keeps_no_place() -> None:
    begun, ended = anyio.Event(), anyio.Event()

    async def patient(request: HttpRequest) -> HttpResponse:
        begun.set()
        try:
            await anyio.Event().wait()
        finally:
            ended.set()
        raise AssertionError

    async with serving(patient) as transport:
        host, _, port = transport.address.rpartition(":")
        _, writer = await asyncio.open_connection(host, int(port))
        writer.write(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
        with anyio.fail_after(WAIT_S):
            await begun.wait()
            writer.close()
            await ended.wait()


@pytest.mark.filterwarnings("ignore:.*use of fork")  # beside threads
async def test_a_forked_child_does_not_keep_a_closed_connection_open() -> None:
    """As of a process pool. Else a client sends his next request on it, and waits for ever."""
    async with serving() as transport:
        host, _, port = transport.address.rpartition(":")
        reader, writer = await asyncio.open_connection(host, int(port))
        writer.write(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
        await reader.readline()
        child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(3600,))
        child.start()
        try:
            assert transport._listener is not None
            for connection in list(transport._listener.http):
                connection.cut()
            with anyio.fail_after(WAIT_S):
                await reader.read()
        finally:
            child.kill()
            child.join()
            writer.close()


async def test_stop_lets_a_request_finish() -> None:
    begun, finish = anyio.Event(), anyio.Event()

    async def slow(request: HttpRequest) -> HttpResponse:
        begun.set()
        await finish.wait()
        return HttpResponse(200, b"done")

    async with serving(slow) as transport, httpx.AsyncClient() as client, anyio.create_task_group() as group:
        answers: list[httpx.Response] = []

        async def ask() -> None:
            answers.append(await client.get(f"http://{transport.address}/"))

        group.start_soon(ask)
        with anyio.fail_after(WAIT_S):
            await begun.wait()
            group.start_soon(transport.stop)
            await anyio.lowlevel.checkpoint()
            finish.set()
            while not answers:
                await anyio.lowlevel.checkpoint()
        assert answers[0].text == "done"


async def test_stop_does_not_wait_for_ever() -> None:
    begun = anyio.Event()

    async def stuck(request: HttpRequest) -> HttpResponse:
        begun.set()
        await anyio.Event().wait()
        raise AssertionError

    async with serving(stuck) as transport:
        host, _, port = transport.address.rpartition(":")
        _, writer = await asyncio.open_connection(host, int(port))
        writer.write(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
        with anyio.fail_after(WAIT_S):
            await begun.wait()
            await transport.stop()
        writer.close()


class Wire(asyncio.Transport):
    """To a client that has yet to read so many bytes."""

    def __init__(self, unread: int) -> None:
        super().__init__()
        self.unread, self.aborted = unread, asyncio.Event()

    def get_write_buffer_size(self) -> int:
        return self.unread

    def is_closing(self) -> bool:
        return False

    def write(self, data: object) -> None: ...

    def write_eof(self) -> None: ...

    def pause_reading(self) -> None: ...

    def resume_reading(self) -> None: ...

    def abort(self) -> None:
        self.aborted.set()


@pytest.mark.parametrize(
    ("wish", "unread", "cut_at"), [(b"keep-alive", 0, 75.0), (b"close", 1, 75.0), (b"close", 0, 2.0)]
)
def test_how_long_a_connection_outlives_its_answer(wish: bytes, unread: int, cut_at: float) -> None:
    """Longer than those of load balancers; and whoever wants no keep-alive may read as slowly as others."""

    async def scenario() -> float:
        wire = Wire(unread)
        connection = HttpConnection(echo, agree, loopback=True, timings=Timings(), gone=lambda: None)
        connection.connection_made(wire)
        connection.data_received(b"GET / HTTP/1.1\r\nHost: x\r\nConnection: " + wish + b"\r\n\r\n")
        await wire.aborted.wait()
        return asyncio.get_running_loop().time()

    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        assert runner.run(scenario()) == pytest.approx(cut_at)


def test_what_is_a_websocket() -> None:
    assert is_websocket(b"GET /link HTTP/1.1\r\nHost: x\r\nUpgrade: WebSocket\r\n\r\n")
    assert not is_websocket(b"POST / HTTP/1.1\r\nUpgrade: websocket\r\n\r\n")
    assert not is_websocket(b"GET / HTTP/1.1\r\nX-Upgrade: websocket\r\n\r\n")
    assert not is_websocket(b"GET / HTTP/1.1\r\nUpgrade: h2c\r\n\r\n")
