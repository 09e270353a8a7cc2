"""An embedded replica, its sinks and a client on each loop. `plugins/loops.py` runs any other test on them."""

import asyncio
import socket
import weakref

import pytest
from tests.agents import new_agent
from tests.marks import require
from tests.plugins.loops import LOOPS
from tests.runtime.sinks.endpoints import http, serving

from actonce import Client, HttpSink, Replica
from actonce.core.asyncio_stream import AsyncioStream
from actonce.core.handler_source import HandlerSource
from actonce.server.thread_runner import ThreadRunner

pytestmark = pytest.mark.anyio
WAIT_S = 30


@pytest.fixture(params=["eager", pytest.param("uvloop", marks=pytest.mark.slow)])
def new_loop(request):
    if request.param == "uvloop":
        require("uvloop")
    return LOOPS[request.param]


@pytest.fixture
def anyio_backend(new_loop):
    return "asyncio", {"loop_factory": new_loop}


def replica_of(agent, data):
    return Replica(agent, name="a", data=data, listen="127.0.0.1:0", new=True)


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
async def test_a_client_gets_the_answer_of_a_sink(tmp_path, host):
    agent = new_agent("shop")

    @agent.task("pay")
    async def pay(ctx, euros):
        return await ctx.post("bank", euros)

    async with serving(http(200, b'"paid"')) as bank:
        agent.sink("bank", HttpSink(f"http://{host}:{bank.port}/"))
        async with replica_of(agent, tmp_path) as replica, Client(replica.address.replace("127.0.0.1", host)) as client:
            task = await client.submit("pay", 40)
            assert await task.result(WAIT_S) == "paid"
    assert len(bank.heads) == 1


async def test_a_write_reaches_the_socket_before_the_loop_goes_on():
    with socket.create_server(("127.0.0.1", 0)) as server:
        stream = await AsyncioStream.connect(*server.getsockname(), WAIT_S)
        with server.accept()[0] as other:
            other.settimeout(WAIT_S)
            assert list(stream.write(b"pay").__await__()) == [], "it does not suspend"
            assert other.recv(3) == b"pay"
        await stream.aclose()


async def test_a_timer_around_a_wait_fires_after_the_timeout_of_its_kind(tmp_path):
    agent = new_agent("shop")

    @agent.task("ask", timeout=1)
    async def ask(ctx, _):
        answer = asyncio.create_task(ctx.wait_for("answer"))
        await asyncio.wait([answer], timeout=2)
        answer.cancel()
        return "expired"

    async with replica_of(agent, tmp_path) as replica:
        task = await replica.submit("ask", None)
        assert await task.result(WAIT_S) == "expired"


def test_the_code_that_starts_a_task_or_the_loop_is_no_part_of_a_calling_statement(new_loop):
    async def branch():
        return source.calling_statement(asyncio.current_task().get_coro())

    async def handler():
        for _ in range(1):
            task = asyncio.create_task(branch())
        return await task

    source = HandlerSource(handler)
    loop = new_loop()
    found = loop.run_until_complete(handler())
    loop.close()
    assert found == asyncio.run(handler(), loop_factory=asyncio.SelectorEventLoop)


async def test_a_job_that_never_waits_does_not_keep_its_task():
    ended = asyncio.Event()
    tasks = weakref.WeakSet()

    async def job():
        tasks.add(asyncio.current_task())
        ended.set()

    _handle = ThreadRunner().start(job)
    await ended.wait()
    for _ in range(3):  # for the callbacks of the finished task
        await asyncio.sleep(0)
    assert not tasks
