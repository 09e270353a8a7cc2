"""Both clients against real replicas in this process."""

import asyncio
import inspect
import os
import re
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from uuid import UUID

import anyio.to_thread
import pytest
from tests.processes import SOURCES
from tests.runtime.client.serving import WAIT_S, InThread, make_agent

import actonce
from actonce import Client, ClientHandle, Replica, SyncClient, SyncClientHandle
from actonce.client import network, router

pytestmark = pytest.mark.anyio
SECRET = b"0123456789abcdef\n"


@pytest.fixture
async def replica(tmp_path):
    async with Replica(make_agent(), name="a", data=tmp_path, listen="127.0.0.1:0", secret=SECRET, new=True) as replica:
        await replica.settled()
        yield replica


@pytest.fixture
def dead_address():
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{bound.getsockname()[1]}"


@pytest.fixture(params=["async", "sync"])
async def client(request, replica, dead_address):
    addresses = [dead_address, replica.address]
    if request.param == "async":
        async with Client(addresses, secret=SECRET) as client:
            yield client
    else:
        with SyncClient(addresses, secret=SECRET.decode()) as client:
            yield InThread(client)


async def test_values_arrive_unchanged(client):
    value = {"raw": b"\x00\xff", "text": "b'é'", "large": b"x" * 300_000, "numbers": [2**64 - 1, 1.0, None]}
    handle = await client.submit("echo", value, key="../a b?#ü")
    assert (handle.id, handle.new) == ("echo/../a b?#ü", True)
    assert await handle.result(WAIT_S) == value
    assert not (await client.submit("echo", value, key="../a b?#ü")).new
    assert (await handle.status(), await client.status(handle.id)) == ("done", "done")
    kept = await client.submit("keep", b"\xff")
    await client.result(kept.id, WAIT_S)
    assert (await client.explain(kept.id))["payload"] == b"\xff"
    assert (await client.recall("kept/a b"))["value"] == b"\xff"
    assert await client.recall("nothing") is None
    assert [row["name"] for row in await client.memory_names("kept/")] == ["kept/a b"]
    assert await client.memory_names(after="kept/a b") == []
    assert (await client.status())["replica"] == "a"


@dataclass
class Order:
    id: UUID
    placed: datetime
    price: Decimal
    photo: bytes


async def test_typed_values(client):
    order = Order(id=UUID(int=7), placed=datetime(2026, 1, 2, tzinfo=UTC), price=Decimal("1.10"), photo=b"\xff")
    handle = await client.submit("echo", [order], key=order.id)
    assert handle.id == f"echo/{order.id}"
    assert await handle.result(WAIT_S, returns=list[Order]) == [order]
    assert (await handle.result(WAIT_S))[0]["price"] == Decimal("1.10")
    with pytest.raises(actonce.PayloadInvalid, match="the result does not fit"):
        await client.result(handle.id, WAIT_S, returns=Order)
    unusual = {"z": 10**30, "a": "\ud83d"}
    result = await (await client.submit("echo", unusual, key=7)).result(WAIT_S)
    assert list(result.items()) == list(unusual.items())


async def test_a_stream_carries_any_value(replica):
    values = ["two\n\nlines", b"\xff", None, {"large": "x" * 200_000}]
    async with Client(replica.address, secret=SECRET) as client:
        handle = await client.submit("talk", values)
        assert [event async for event in handle.stream()] == values
        async with aclosing(client.stream(handle.id)) as events:
            assert await anext(events) == values[0]
        assert await handle.result(WAIT_S) is None
    with SyncClient(replica.address, secret=SECRET) as blocking:
        assert await anyio.to_thread.run_sync(list, blocking.stream(handle.id)) == values


async def test_signals(client):
    handle = await client.submit("ask", 2, delay="1h")
    assert [await handle.signal("answer", b"\xff") for _ in range(2)] == [True, True]
    handle = await client.submit("ask", 2)
    assert await client.signal(handle.id, "answer", b"\xff", key=1)
    with pytest.raises(actonce.KeyReused):
        await handle.signal("answer", "other", key=1)
    await handle.signal("answer", 2)
    assert await handle.result(WAIT_S) == [b"\xff", 2]
    with pytest.raises(actonce.WrongState):
        await handle.signal("answer", 3)


async def read_plain_head(reader, writer):
    """The head of a request. A connection that begins with TLS is closed, as by a proxy for plain HTTP."""
    first = await reader.read(1)
    if first.isalpha():
        return first + await reader.readuntil(b"\r\n\r\n")
    writer.close()
    return None


@pytest.mark.parametrize("questions", [1, 2])
async def test_a_signal_whose_answer_is_lost_is_delivered_once(replica, questions):
    """Before the retry, the first attempt has finished the task or brought it to its next wait."""

    async def lose_the_answer(reader, writer):
        request = await read_plain_head(reader, writer)
        if request is None:
            return
        request += await reader.readexactly(int(re.search(rb"content-length: (\d+)", request)[1]))
        answer, onward = await asyncio.open_connection(*replica.address.split(":"))
        onward.write(request)
        assert b" 202 " in await answer.readline()
        onward.close()
        async with aclosing(handle.stream()) as events:
            async for number in events:
                if number == 1:
                    break
        writer.close()

    handle = await replica.submit("ask", questions)
    async with await asyncio.start_server(lose_the_answer, "127.0.0.1") as lossy:
        addresses = [f"http://127.0.0.1:{lossy.sockets[0].getsockname()[1]}", replica.address]
        async with Client(addresses, secret=SECRET) as client:
            assert await client.signal(handle.id, "answer", "yes")
            if questions == 2:
                assert await client.signal(handle.id, "answer", "no")
    assert await handle.result(WAIT_S) == ["yes", "no"][:questions]


async def test_a_conversation(client):
    turns = [await client.submit("chat", value, conversation=7) for value in (b"\xff", "two")]
    assert await turns[1].result(WAIT_S) == [b"\xff", "two"]
    assert (await client.conversation("chat", 7))["memory"]["history"]["value"] == [b"\xff", "two"]
    assert await client.conversation("chat", "other") is None


async def test_the_options_of_a_submission(client):
    delayed = await client.submit("echo", 1, key="delayed", delay=timedelta(hours=1), priority=3)
    timed = await client.submit("echo", 1, not_before=datetime(2999, 1, 1, tzinfo=UTC))
    chained = await client.submit("echo", 1, after=[delayed])
    assert await delayed.status() == "held"
    assert "2999-01-01" in (await client.explain(timed.id))["held"]
    assert (await client.explain(chained.id))["held"] == "waits for echo/delayed"
    assert not (await client.submit("echo", 2, key="delayed", first_counts=True)).new
    with pytest.raises(TimeoutError):
        await delayed.result("1ms")
    assert await client.cancel(delayed.id) == "cancelled"
    with pytest.raises(actonce.TaskFailed, match="it was cancelled"):
        await delayed.result(WAIT_S)


async def test_errors_are_those_of_a_replica(client, replica):
    await replica.submit("echo", 1, key="used")
    await replica.control("drain", kind="keep")
    for kind, payload, options in [
        ("other", 1, {}),
        ("keep", 1, {}),
        ("echo", 2, {"key": "used"}),
        ("echo", 1, {"key": "a\nb"}),
        ("echo", 1, {"key": ""}),
        ("echo", {"items": [object()]}, {}),
        ("echo", 1, {"priority": 5000}),
        ("echo", 1, {"delay": "soon"}),
        ("echo", 1, {"after": "echo/used"}),
    ]:
        with pytest.raises(actonce.ActonceError) as expected:
            await replica.submit(kind, payload, **options)
        with pytest.raises(actonce.ActonceError) as raised:
            await client.submit(kind, payload, **options)
        assert (raised.type, str(raised.value)) == (expected.type, str(expected.value))
    with pytest.raises(actonce.TaskFailed, match="task 'fail/k' failed: RuntimeError: no luck"):
        await (await client.submit("fail", 1, key="k")).result(WAIT_S)
    with pytest.raises(actonce.PayloadInvalid):
        await client.cancel("x" * 20_000)


async def test_an_unknown_task(replica):
    async with Client(replica.address, secret=SECRET, timeout_s=2) as client:
        with pytest.raises(actonce.NoSuchTask, match="no task 'echo/nothing' is known here"):
            await client.cancel("echo/nothing")
        with pytest.raises(actonce.NoSuchTask, match="a task is named KIND/KEY"):
            await client.result("message-1", WAIT_S)


@pytest.mark.parametrize("secret", [None, "another secret"])
async def test_a_wrong_secret(replica, secret):
    async with Client(replica.address, secret=secret) as client:
        with pytest.raises(actonce.ConfigError, match="secret= is missing or different"):
            await client.submit("echo", "x" * 1_000_000)


async def test_the_token_goes_to_no_proxy_and_follows_no_redirect(replica, monkeypatch):
    strays = []

    async def record(reader, writer):
        strays.append(await reader.read(1))
        writer.close()

    async def redirect(reader, writer):
        if await read_plain_head(reader, writer) is None:
            return
        writer.write(f"HTTP/1.1 307 Moved\r\nLocation: {trap_url}/status\r\nContent-Length: 0\r\n\r\n".encode())
        writer.close()

    async with await asyncio.start_server(record, "127.0.0.1") as trap:
        trap_url = f"http://127.0.0.1:{trap.sockets[0].getsockname()[1]}"
        for name in ("http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"):
            monkeypatch.setenv(name, trap_url)
        for name in ("no_proxy", "NO_PROXY"):
            monkeypatch.delenv(name, raising=False)
        async with await asyncio.start_server(redirect, "127.0.0.1") as moved:
            addresses = [f"http://127.0.0.1:{moved.sockets[0].getsockname()[1]}", replica.address]
            async with Client(addresses, secret=SECRET) as client:
                assert (await client.status())["replica"] == "a"
            with SyncClient(addresses, secret=SECRET) as client:
                assert (await InThread(client).status())["replica"] == "a"
    assert strays == []


async def test_many_callers_share_a_client(replica):
    async def echo(number):
        return await (await client.submit("echo", number)).result(WAIT_S)

    def echo_in_threads():
        with SyncClient(replica.address, secret=SECRET) as blocking, ThreadPoolExecutor(8) as pool:
            return list(pool.map(lambda number: blocking.submit("echo", number).result(WAIT_S), range(24)))

    async with Client(replica.address, secret=SECRET) as client:
        waiting = asyncio.create_task(client.result("echo/never"))
        assert await asyncio.gather(*map(echo, range(40))) == list(range(40))
        waiting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiting
        assert await echo(1) == 1
    assert await anyio.to_thread.run_sync(echo_in_threads) == list(range(24))


async def test_a_stream_does_not_queue_behind_submissions(replica, monkeypatch):
    monkeypatch.setattr(network, "REQUESTS_MAX", 1)
    async with Client(replica.address, secret=SECRET) as client, asyncio.timeout(WAIT_S):
        handle = await client.submit("echo", 1)
        await client._http.router.network.admit_request(for_stream=False)
        assert [event async for event in handle.stream()] == []


async def test_a_crowd_of_callers_opens_few_connections(replica, monkeypatch):
    monkeypatch.setattr(network, "REQUESTS_MAX", 3)
    monkeypatch.setattr(router, "LONG_POLLS_MAX", 2)
    send = network.AsyncNetwork.send
    under_way = []
    counts = []
    all_are_taken = asyncio.Event()

    async def counted(self, message):
        under_way.append(message)
        counts.append(len(under_way))
        if len(under_way) == 5:
            all_are_taken.set()
        try:
            return await send(self, message)
        finally:
            under_way.remove(message)

    monkeypatch.setattr(network.AsyncNetwork, "send", counted)
    async with Client(replica.address, secret=SECRET) as client, asyncio.timeout(WAIT_S):
        never = [asyncio.create_task(client.result("echo/never")) for _ in range(10)]
        await all_are_taken.wait()
        handles = await asyncio.gather(*(client.submit("echo", number) for number in range(20)))
        assert await asyncio.gather(*(handle.result() for handle in handles)) == list(range(20))
        for waiting in never:
            waiting.cancel()
        await asyncio.wait(never)
        assert await (await client.submit("echo", 1)).result() == 1
    assert max(counts) == 5


async def test_integer_keys_arrive_as_integers(client):
    value = {4711: "ann", "z": {-(10**30): [1]}, 0: None}
    assert repr(await (await client.submit("echo", value)).result(WAIT_S)) == repr(value)
    await (await client.submit("keep", value)).result(WAIT_S)
    assert (await client.recall("kept/a b"))["value"] == value


OUTLIVES = """
import asyncio, os, sys
from actonce import Client, SyncClient

client = Client(sys.argv[1], secret=sys.argv[2])
for _ in range(2):
    assert asyncio.run(client.status())["replica"] == "a"

blocking = SyncClient(sys.argv[1], secret=sys.argv[2])
blocking.status()
child = os.fork()
for number in range(10):
    assert blocking.submit("echo", [child, number]).result(60) == [child, number]
if child:
    assert os.waitpid(child, 0)[1] == 0
    print(sorted(name for name in sys.modules if name.startswith(("pycrdt", "actonce."))))
"""


@pytest.mark.slow
async def test_a_client_outlives_loops_and_forks_and_loads_no_engine(replica):
    command = [sys.executable, "-c", OUTLIVES, replica.address, SECRET.decode()]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(SOURCES)}
    done = await anyio.run_process(command, env=environment, stderr=None, stdin=subprocess.DEVNULL)
    loaded = {".".join(name.split(".")[:2]) for name in done.stdout.decode().split("'")[1::2]}
    assert loaded == {"actonce.client", "actonce.core", "actonce.rows"}


@pytest.mark.parametrize(
    "arguments",
    [
        {"addresses": []},
        {"addresses": " , "},
        {"addresses": None},
        {"addresses": [7420]},
        {"addresses": ["a:1", "b:99999"]},
        {"secret": "\n"},
        {"secret": 1},
        {"timeout_s": 0},
        {"timeout_s": float("nan")},
    ],
    ids=str,
)
def test_malformed_arguments(arguments):
    with pytest.raises(actonce.ConfigError):
        Client(**{"addresses": "a:1", **arguments})


def test_addresses_may_be_one_text_and_the_secret_is_not_shown():
    assert repr(Client("a:1, [::1]:2,a:1", secret=SECRET)) == "Client(['a:1', '[::1]:2'])"


def parameters(function):
    return [(one.name, one.kind, one.default) for one in inspect.signature(function).parameters.values()]


@pytest.mark.parametrize(("asynchronous", "blocking"), [(Client, SyncClient), (ClientHandle, SyncClientHandle)])
def test_both_clients_have_the_same_methods(asynchronous, blocking):
    def methods(cls):
        found = inspect.getmembers(cls, inspect.isfunction)
        return {name.replace("aclose", "close"): parameters(one) for name, one in found if name[0] != "_"}

    assert methods(asynchronous) == methods(blocking)


def test_submit_has_every_option_of_a_replica():
    assert sorted(parameters(Client.submit), key=str) == sorted(parameters(Replica.submit), key=str)
