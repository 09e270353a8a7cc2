"""Clients and real replicas that freeze, die, or run release 0.9.0."""

import asyncio

import pytest
from click.testing import CliRunner
from tests.processes import Replicas
from tests.release.old_release import old_release

import actonce
from actonce.cli.main import commands

pytestmark = pytest.mark.slow
WAIT_S = 90

AGENT = """
import asyncio, os
from actonce import Agent
agent = Agent("kevin", guard="available")  # a client must get past two lost replicas of three

async def appears(path):
    while not os.path.exists(path):
        await asyncio.sleep(0.01)

@agent.task("echo")
async def echo(ctx, value):
    ctx.memory["last"] = value
    return value

@agent.task("raw")
async def raw(ctx, text):
    return [text.encode()]

@agent.task("wait")
async def wait(ctx, path):
    await appears(path)
    return "it is there"

@agent.task("talk")
async def talk(ctx, path):
    ctx.emit(b"first")
    await appears(path)
    ctx.emit(b"second")
"""


@pytest.fixture
def replicas(tmp_path):
    (tmp_path / "bot.py").write_text(AGENT)
    with Replicas(tmp_path) as replicas:
        yield replicas


@pytest.mark.anyio
async def test_one_replica_freezes_during_a_long_poll_and_another_dies(replicas):
    for name in "abc":
        replicas.start(name)
    addresses = list(replicas.addresses.values())
    flag = replicas.folder / "flag"
    async with actonce.Client(addresses, timeout_s=WAIT_S) as client, actonce.Client(addresses) as other:
        handle = await client.submit("wait", str(flag))
        result = asyncio.create_task(handle.result())
        assert await handle.status() != "done"
        replicas.freeze("a")
        flag.touch()
        assert await (await other.submit("echo", "past a")).result(WAIT_S) == "past a"
        assert await result == "it is there"
        replicas.kill("b")
        assert await (await client.submit("echo", "past b")).result(WAIT_S) == "past b"
        assert sum((await client.status())["tasks"].values()) == 3
    done = CliRunner().invoke(commands, ["memory", "set", "mood", "1", "--at", ",".join(addresses)])
    assert (done.exit_code, done.stdout) == (0, "mood is remembered\n")
    assert f"{addresses[0]} took the connection and did not answer" in done.stderr


def test_a_stream_goes_on_when_its_replica_freezes(replicas):
    def begin(key):
        """A task that has emitted one event, its owner, and the other replicas that are awake."""
        with actonce.SyncClient([replicas.addresses[name] for name in awake]) as client:
            handle = client.submit("talk", str(replicas.folder / key), key=key)
            assert next(handle.stream()) == b"first"
            owner = client.explain(handle.id)["owner_now"]
        return handle.id, owner, [name for name in awake if name != owner]

    def read_and_freeze(task, first, second):
        with actonce.SyncClient([replicas.addresses[first], replicas.addresses[second]], timeout_s=WAIT_S) as client:
            events = client.stream(task)
            assert next(events) == b"first"
            replicas.freeze(first)
            awake.remove(first)
            (replicas.folder / task.partition("/")[2]).touch()
            return list(events)

    awake = list("abc")
    for name in awake:
        replicas.start(name)
    task, owner, others = begin("relayed")
    assert read_and_freeze(task, *others) == [b"second"]
    task, owner, others = begin("taken-over")
    assert read_and_freeze(task, owner, *others) == [actonce.StreamReset(1), b"first", b"second"]


@pytest.mark.soak
def test_a_replica_of_the_last_release(replicas):
    replicas.start("a", program=old_release("0.9.0"))
    with actonce.SyncClient(replicas.addresses["a"]) as client:
        handle = client.submit("echo", {"text": "é"}, key="k", priority=1, delay="1ms")
        assert (handle.result(WAIT_S), handle.status(), handle.cancel()) == ({"text": "é"}, "done", "done")
        assert client.recall("last")["value"] == {"text": "é"}
        assert (client.recall("nothing"), client.explain("echo/nothing")) == (None, None)
        assert [row["name"] for row in client.memory_names()] == ["last"]
        assert client.memory_names(after="last") == []
        for error, call in [
            (actonce.UnknownKind, lambda: client.submit("other", 1)),
            (actonce.KeyReused, lambda: client.submit("echo", 2, key="k")),
            (actonce.PayloadInvalid, lambda: client.submit("echo", 2, priority=5000)),
        ]:
            with pytest.raises(error):
                call()
        assert client.submit("echo", b"raw").result(WAIT_S) == b"raw"
        assert client.submit("raw", "text").result(WAIT_S) == [b"text"]
        assert client.submit("echo", "x" * 2_000_000).result(WAIT_S) == "x" * 2_000_000
        assert client.submit("echo", 1, conversation="c").result(WAIT_S) == 1
