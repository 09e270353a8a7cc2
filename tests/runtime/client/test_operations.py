"""`Replica`, `Client` and `SyncClient` have one set of operations."""

import asyncio
import json
import math
import os
import shutil
import subprocess
import sys
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

import pytest
from tests.runtime.client import generate_blocking
from tests.runtime.client.scripted import Scripted, always, reply
from tests.runtime.client.serving import WAIT_S, InThread, make_agent

import actonce
from actonce import Client, Replica, SyncClient
from actonce.client import operations
from actonce.client.network import Fault, iterate_blocking
from actonce.client.session import ConversationRef, Session, TaskRef

pytestmark = pytest.mark.anyio
ROOT = Path(__file__).parents[3]


@dataclass
class Parcel:
    content: bytes


@pytest.fixture
async def replica(tmp_path):
    async with Replica(make_agent(), name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        await replica.settled()
        yield replica


@pytest.fixture(params=["Replica", "Client", "SyncClient"])
async def caller(request, replica, monkeypatch):
    monkeypatch.setattr("actonce.client.router.LAG_S", 0.0)
    async with Client(replica.address) as client:
        with SyncClient(replica.address) as blocking:
            yield {"Replica": replica, "Client": client, "SyncClient": InThread(blocking)}[request.param]


async def refused(call, error, message):
    with pytest.raises(error, match=message) as caught:
        await call
    assert caught.type is error


async def test_results_and_errors_are_equal(caller, replica):
    for key in ("ada", "b/%2F ü?"):
        turn = await caller.submit("chat", b"\xff", conversation=key)
        assert await turn.result(WAIT_S) == [b"\xff"]
    rows = await caller.conversations()
    assert [row["key"] for row in rows] == ["ada", "b/%2F ü?"]
    assert rows == await replica.conversations("chat", limit=10**6)
    assert await caller.conversations(after="chat/ada") == rows[1:]
    assert await caller.conversations("echo") == []
    assert (await caller.conversation("chat", key))["memory"]["history"]["value"] == [b"\xff"]
    assert [await caller.delete_conversation("chat", key) for _ in range(2)] == [True, False]
    assert await caller.conversation("chat", key) is None
    await refused(caller.conversations(limit=0), actonce.PayloadInvalid, "a positive integer")
    await refused(caller.conversations(after=None), actonce.PayloadInvalid, "previous page")
    await refused(caller.delete_conversation("chat", ""), actonce.PayloadInvalid, "a key is")
    await refused(caller.revoke_conversation_tokens("chat/a", "b"), actonce.UnknownKind, "not the kind of a chat")

    await (await caller.submit("keep", b"\xff")).result(WAIT_S)
    assert await caller.memory_names("kept/") == [
        {"name": "kept/a b", "shape": "register", "values": 1, "conflicts": 0}
    ]
    assert await caller.memory_names(after="kept/a b") == []
    await refused(caller.memory_names(limit=0), actonce.MemoryInvalid, "from 1 to")
    assert await caller.report() == await replica.report() != {}

    echoed = await caller.submit("echo", Parcel(b"\xff"))
    assert await caller.result(echoed.id, WAIT_S, returns=Parcel) == Parcel(b"\xff")
    row = await caller.schedule("daily", "echo", Parcel(b"\xff"), every=timedelta(days=1))
    assert row["payload"] == {"content": b"\xff"}

    failed = await caller.submit("fail", None)
    await refused(failed.result(WAIT_S), actonce.TaskFailed, "no luck")
    assert await failed.status() == "failed"
    assert (await failed.drop(), await failed.status()) == ("dropped", "dropped")
    ordered = await caller.control("halt", kind="fail", reason="a test", timeout_s="1m")
    switch = ordered.switch
    assert (switch.key, switch.mode, switch.author, switch.reason) == ("kind:fail", "halt", "a", "a test")
    assert (ordered.confirmed, ordered.missing, ordered.beyond) == (("a",), (), ())
    assert (await failed.retry(), await failed.status()) == ("retried", "held")
    await refused(caller.control("pause", kind="fail"), actonce.WrongState, "stopped at once")
    await refused(caller.control("pause", kind="nothing"), actonce.NoSuchTarget, "no replica has a handler")
    await refused(caller.control("pause", replica=5), actonce.NoSuchTarget, "not the name")
    await refused(caller.control("nap"), actonce.PayloadInvalid, "there is no order")
    assert (await caller.control("run", kind="fail")).switch.over == (("a", switch.number),)
    await refused(failed.result(WAIT_S), actonce.TaskFailed, "no luck")

    unknown = await caller.handle("echo/none") if isinstance(caller, InThread) else caller.handle("echo/none")
    for command in (unknown.retry, unknown.drop, unknown.status):
        await refused(command(), actonce.NoSuchTask, "echo/none")
    for command in (echoed.retry, echoed.drop):
        await refused(command(), actonce.WrongState, echoed.id)


async def test_a_replica_has_none_of_the_limits_of_a_connection(replica, monkeypatch):
    monkeypatch.setattr(operations, "ROWS_MAX", 2)
    monkeypatch.setattr("actonce.server.http.pages.ROWS_MAX", 2)
    for key in "abcdef":
        await replica.submit("chat", 1, conversation=key)
        await replica.schedule(key, "echo", every="1d")
    assert [row["key"] for row in await replica.conversations(limit=5)] == list("abcde")
    assert sorted(row["name"] for row in await replica.schedules()) == list("abcdef")
    assert await replica.explain("echo/" + "x" * 20_000) is None
    assert (await replica.control("halt", timeout_s=math.inf)).confirmed == ("a",)


async def test_operations_name_their_subject_when_they_ask_for_a_backend(replica, monkeypatch):
    subjects = []
    monkeypatch.setattr(Session, "backend_for", lambda self, subject: subjects.append(subject) or self._backend)
    handle = await replica.submit("ask", 1, key=1)
    assert subjects.pop().key == "1"
    await handle.signal("answer")
    await handle.result(WAIT_S)
    await handle.stream().aclose()
    await handle.cancel()
    await replica.explain(handle.id)
    await replica.delete_conversation("chat", 7)
    await replica.unschedule("daily", conversation="chat/7")
    await replica.status()
    assert subjects == [*[TaskRef("ask/1", exists=True)] * 4, TaskRef("ask/1"), *[ConversationRef("chat/7")] * 2, None]


@pytest.mark.parametrize(
    "command",
    [
        lambda client: client.handle("k/1").retry(),
        lambda client: client.handle("k/1").drop(),
        lambda client: client.delete_conversation("chat", "ada"),
        lambda client: client.control("run"),
    ],
)
def test_a_command_that_is_not_idempotent_is_sent_once(command):
    def hang_up(message):
        return reply(200, {"ok": True}) if message.target == "/healthz" else Fault.CLOSED

    network = Scripted(a=hang_up, b=hang_up)
    with pytest.raises(actonce.NotSettled, match="it may yet be done"):
        command(network.client())
    assert sum(message.method != "GET" for _, _, message in network.sent) == 1


@pytest.mark.parametrize(("status", "reason"), [(504, "is in force, but not confirmed"), (409, "was ended before b")])
def test_an_unconfirmed_halt_names_the_replicas(status, reason):
    answer = reply(status, {"error": f"the emergency stop {reason}", "missing": {"b": "is silent"}})
    with pytest.raises(actonce.NotConfirmed) as caught:
        Scripted(a=always(answer)).client().control("halt")
    assert caught.value.missing == ("b",)


def test_a_blocking_stream_outlives_an_event_loop_in_its_thread():
    async def numbers():
        yield 1
        yield 2

    async def first():
        return next(stream)

    stream = iterate_blocking(numbers())
    assert [asyncio.run(first()), *stream] == [1, 2]


def test_the_blocking_twin_is_current():
    written = generate_blocking.TARGET.read_text(encoding="utf-8")
    assert written == generate_blocking.generate(), f"run `{generate_blocking.COMMAND}`"


METHOD = """
    async def greet(self, name: str) -> dict[str, str]:
        return await self._session.call(RouteCall(method="POST", path="/greet", fields={"name": name}))

"""
ROUTE = """
class Guest(TypedDict):
    name: str

@Route("POST /greet", scope=Scope.READ, place=this_cell, answer="A greeting.")
async def greet(call: Call, body: Guest) -> dict[str, str]:
    return {call.queries.replica_name(): f"hello, {body['name']}"}
"""
PROGRAM = """
import asyncio, json, sys, httpx
from actonce import Agent, Client, Replica, SyncClient

agent = Agent("host")

@agent.task("idle")
async def idle(ctx, payload): ...

async def main():
    async with Replica(agent, name="a", data=sys.argv[1], listen="127.0.0.1:0", new=True) as replica:
        async with Client(replica.address) as client:
            answers = [await replica.greet("Ada"), await client.greet("Ada"), SyncClient(replica.address).greet("Ada")]
        paths = httpx.get(f"http://{replica.address}/openapi.json", trust_env=False, timeout=60).json()["paths"]
        print(json.dumps([*answers, paths["/greet"]["post"]["operationId"]]))

asyncio.run(main())
"""


@pytest.mark.slow
def test_a_new_operation_is_one_method_and_one_route(tmp_path):
    package = shutil.copytree(Path(actonce.__file__).parent, tmp_path / "actonce")
    methods = package / "client" / "operations.py"
    methods.write_text(methods.read_text().replace("    # Memory\n", METHOD))
    routes = package / "server" / "http" / "routes" / "monitoring.py"
    routes.write_text(routes.read_text() + ROUTE)
    paths = os.pathsep.join(map(str, (tmp_path, ROOT, ROOT / "crdt", ROOT / "transports")))

    def python(*arguments):
        return subprocess.check_output(
            [sys.executable, *arguments], env={**os.environ, "PYTHONPATH": paths}, timeout=120
        )

    python("-m", generate_blocking.__name__)
    assert json.loads(python("-c", PROGRAM, tmp_path / "data")) == [*[{"a": "hello, Ada"}] * 3, "greet"]
