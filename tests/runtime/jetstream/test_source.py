"""The JetStream source, with a real server and replicas in this process."""

import asyncio
import json
import runpy
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.docs.pages import DOCS, blocks
from tests.nats_cluster import WAIT_S, NatsCluster
from tests.runtime.jetstream.streams import connected, eventually, publish, stored

from actonce import LAN, ConfigError, Replica
from actonce.jetstream import JetStreamSource, partitions, source

pytestmark = pytest.mark.anyio


@pytest.fixture
def anyio_backend():
    return "asyncio"


@pytest.fixture
def server(tmp_path):
    with NatsCluster(tmp_path, jetstream=True) as server:
        yield server


def replica_of(agent, folder, **options):
    return Replica(agent, name="a", data=folder, listen="127.0.0.1:0", new=True, **options)


def listening(server, *, hold=None, **options):
    """An agent, and the queue of what its handler has seen."""
    agent = new_agent("kevin.bot")
    seen = asyncio.Queue()
    JetStreamSource(agent, server.url("inbox"), kind="chat", **{"partitions": 2} | options)

    @agent.task("chat")
    async def chat(ctx, payload):
        seen.put_nowait(payload)
        if hold is not None:
            await hold.wait()

    return agent, seen


async def take(seen, count):
    async with asyncio.timeout(WAIT_S):
        return [await seen.get() for _ in range(count)]


async def acknowledged(jetstream, consumers):
    """A handler can start before its message is acknowledged."""

    async def is_drained():
        infos = [await jetstream.consumer_info("inbox", f"kevin~bot-{number}") for number in range(consumers)]
        return not any(info.num_pending or info.num_ack_pending for info in infos)

    await eventually(is_drained)


async def warning(replica, words):
    async def find():
        return [text for text in (await replica.status())["degraded"] if words in text]

    return (await eventually(find))[0]


@pytest.mark.slow
async def test_two_meshes_share_the_stream_of_the_manual(server, tmp_path, monkeypatch):
    (example,) = [code for language, code in blocks(DOCS / "operations" / "cells.md") if language == "python"]
    (tmp_path / "bot.py").write_text(example)
    monkeypatch.setenv("NATS", server.url("").removesuffix("/"))
    monkeypatch.setenv("MESHES", "2")
    chats = [f"chat{number}" for number in range(8)]
    async with connected(server) as jetstream, AsyncExitStack() as stack:
        await jetstream.add_stream(name="replies", subjects=["replies.*"])
        replicas = []
        for mesh in "01":
            monkeypatch.setenv("MESH", mesh)
            agent = runpy.run_path(str(tmp_path / "bot.py"))["agent"]
            replicas.append(await stack.enter_async_context(replica_of(agent, tmp_path / mesh)))
        for text in "xyz":
            for chat in chats:
                await publish(jetstream, f"inbox.{chat}", {"chat": chat, "text": text})
        replies = [json.loads(message.data) for message in await stored(jetstream, "replies", at_least=24)]
        shares = [[row["conversation"] for row in await replica.conversations()] for replica in replicas]
    for chat in chats:
        assert [reply["text"] for reply in replies if reply["chat"] == chat] == ["1: x", "2: y", "3: z"]
    assert all(shares)
    assert sorted(shares[0] + shares[1]) == [f"chat/{chat}" for chat in chats]


async def test_poison_goes_to_the_dead_letters_and_the_partition_goes_on(server, tmp_path):
    agent, seen = listening(server, partitions=1)
    async with connected(server) as jetstream, replica_of(agent, tmp_path / "a") as replica:
        poison = {"json": ("c", b"\xff{"), "deep": ("c", b"[" * 100_000), "nested": ("c", b"[" * 400 + b"]" * 400)}
        poison |= {"long": ("c" * 300, b"1"), "control": ("%00", b"1"), "bytes": ("%FF", b"1")}
        for message_id, (conversation, data) in poison.items():
            await publish(jetstream, f"inbox.{conversation}", data, message_id)
        await publish(jetstream, "inbox.a%2Eb", "good", "x" * 500)
        assert await take(seen, 1) == ["good"]
        for message_id in poison:
            assert (await replica.explain(f"chat/refused:{message_id}"))["state"] == "failed"
        assert await replica.conversation("chat", "a.b") is not None


@pytest.mark.slow
async def test_the_backlog_of_an_overloaded_mesh_stays_in_the_stream(server, tmp_path):
    hold = asyncio.Event()
    agent, seen = listening(server, hold=hold, partitions=1)
    settings = replace(LAN, open_tasks_max=4)
    async with connected(server) as jetstream, replica_of(agent, tmp_path / "a", settings=settings):
        for number in range(12):
            await publish(jetstream, "inbox.c", number)

        async def offered_again():
            await jetstream._nc.request("$JS.API.CONSUMER.MSG.NEXT.inbox.kevin~bot-0", b"1", old_style=True, timeout=7)
            info = await jetstream.consumer_info("inbox", "kevin~bot-0")
            return info if info.num_redelivered else None

        assert await take(seen, 1) == [0]
        info = await eventually(offered_again)
        assert info.num_pending >= 7
        hold.set()
        assert await take(seen, 11) == list(range(1, 12))


@pytest.mark.slow
async def test_a_partition_changes_its_mesh_only_on_request(server, tmp_path):
    async with connected(server) as jetstream:
        agent, seen = listening(server)
        async with replica_of(agent, tmp_path / "one"):
            for number in range(6):
                await publish(jetstream, f"inbox.{number}", "early")
            await take(seen, 6)
            await acknowledged(jetstream, consumers=2)
        agent, _ = listening(server, partitions=4)
        async with replica_of(agent, tmp_path / "count") as replica:
            await warning(replica, "must transform")
        agent, _ = listening(server, mesh=1, meshes=2)
        async with replica_of(agent, tmp_path / "two") as replica:
            await warning(replica, "belongs to mesh 0")
        agent, seen = listening(server, mesh=1, meshes=2, take_over=True)
        async with replica_of(agent, tmp_path / "two"):
            for number in range(6):
                await publish(jetstream, f"inbox.{number}", "late")
            assert await take(seen, 1) == ["late"]


@pytest.mark.slow
async def test_of_two_meshes_with_one_number_only_one_reads(server, tmp_path, monkeypatch):
    monkeypatch.setattr(partitions, "ACK_WAIT_S", WAIT_S / 2)  # a slow first submit must not go to both
    agents, queues = zip(*[listening(server, partitions=1) for _ in range(2)], strict=True)
    async with connected(server) as jetstream:
        async with replica_of(agents[0], tmp_path / "0") as one, replica_of(agents[1], tmp_path / "1") as two:

            async def refused():
                found = [" ".join((await replica.status())["degraded"]) for replica in (one, two)]
                return [number for number, text in enumerate(found) if "another mesh with the number 0" in text]

            for number in range(4):
                await publish(jetstream, "inbox.c", number)
            (loser,) = await eventually(refused)
            assert await take(queues[1 - loser], 4) == [0, 1, 2, 3]
            assert queues[loser].empty()
            await acknowledged(jetstream, consumers=1)
        for folder, options in ((1 - loser, {}), (loser, {"take_over": True}), (loser, {})):
            agent, seen = listening(server, partitions=1, **options)
            async with Replica(agent, name="a", data=tmp_path / str(folder), listen="127.0.0.1:0"):
                await publish(jetstream, "inbox.c", "after a restart")
                assert await take(seen, 1) == ["after a restart"]
                await acknowledged(jetstream, consumers=1)


async def test_status_names_an_unreachable_server_without_the_password(server, tmp_path, caplog, monkeypatch):
    monkeypatch.setattr(source, "PATIENCE_S", 0.0)
    agent = new_agent("kevin")
    agent.task("chat")(lambda ctx, payload: None)
    JetStreamSource(agent, server.url("inbox", credentials="me:sesame"), kind="chat")
    server.kill()
    async with replica_of(agent, tmp_path / "a") as replica:
        text = await warning(replica, "connection refused")
    assert server.url("inbox") in text
    assert "sesame" not in text + caplog.text


@pytest.mark.parametrize(
    "options", [{"partitions": 0}, {"mesh": 1}, {"meshes": 17}, {"mesh": "0"}, {"copies": 9}, {"decode": "json"}]
)
def test_invalid_options(options):
    with pytest.raises(ConfigError, match=f"{next(iter(options))}="):
        JetStreamSource(new_agent("kevin"), "nats://127.0.0.1/inbox", kind="chat", **options)
