"""Three replica processes and a cluster of three NATS nodes, which is their transport, source and sink.

One node is killed, then all of them, then a replica. Nothing may be lost, repeated or reordered.
"""

import asyncio
import json
from collections import Counter

import pytest
from tests.nats_cluster import NatsCluster
from tests.release.rig import NAMES, Rig
from tests.runtime.jetstream.streams import connected, eventually, pause, publish, stored

from actonce import LAPTOP

AGENT = """
import asyncio, os
from actonce import Agent, CallableSink
from actonce.jetstream import JetStreamSink, JetStreamSource

agent = Agent("kevin")
agent.sink("replies", JetStreamSink(os.environ["NATS"] + "replies", subject="replies.{chat}", dedupe_window="1h"))
JetStreamSource(agent, os.environ["NATS"] + "inbox", kind="chat", partitions=2)


@agent.task("chat")
async def chat(ctx, message):
    history = ctx.conversation.list("history")
    history.append(message["number"])
    await asyncio.sleep(0.05)
    await ctx.post("replies", {"chat": message["chat"], "history": list(history)})


@agent.task("hold")
async def hold(ctx, payload):
    while not os.path.exists("release"):
        await asyncio.sleep(0.1)
    await ctx.post("trace", ctx.task)


def write(body, key):
    with open("trace", "a") as trace:
        trace.write(body + "\\n")


agent.sink("trace", CallableSink(write))
"""
CHATS = ("x", "y", "z")
TURNS = 4
HELD = [f"hold/{number}" for number in range(9)]


async def send(nats, phase):
    async with connected(nats) as jetstream:
        for number in range(phase * TURNS, (phase + 1) * TURNS):
            for chat in CHATS:
                await publish(jetstream, f"inbox.{chat}", {"chat": chat, "number": number}, f"{chat}{number}")


async def replies(nats, phases):
    async with connected(nats) as jetstream:
        messages = await stored(jetstream, "replies", at_least=phases * TURNS * len(CHATS))
    return [json.loads(message.data) for message in messages]


async def create_replies(nats):
    async with connected(nats) as jetstream:
        options = {"subjects": ["replies.*"], "num_replicas": 3, "duplicate_window": 3600}
        await eventually(lambda: jetstream.add_stream(name="replies", **options))


def wait_for_status(rig, what, condition):
    for name in rig.processes:
        rig.until(what, lambda name=name: (status := rig.get(name, "/status")) and condition(status))


def is_whole(status):
    return status["acting"] and len(status["view"]["members"]) == len(NAMES)


@pytest.mark.soak
def test_one_node_is_killed_and_then_all(tmp_path):
    (tmp_path / "fixtures").mkdir()
    (tmp_path / "fixtures" / "agent.py").write_text(AGENT)
    with (
        NatsCluster(tmp_path, nodes=3, jetstream=True) as nats,
        Rig(fixtures=tmp_path / "fixtures", folder=tmp_path) as rig,
    ):
        asyncio.run(create_replies(nats))
        url = nats.url("", credentials="me:sesame")
        for name in NAMES:
            rig.start(name, f"--join={url}kevin", "--preset=laptop", *["--new"] * (name == "a"), NATS=url)
        wait_for_status(rig, "one mesh", is_whole)
        for task in HELD:
            rig.submit(task)

        asyncio.run(send(nats, 0))
        nats.kill(0)
        asyncio.run(send(nats, 1))
        asyncio.run(replies(nats, phases=2))

        asyncio.run(send(nats, 2))
        nats.kill()
        wait_for_status(rig, "isolation", lambda status: "does not act, and" in " ".join(status["degraded"]))
        (tmp_path / "release").touch()
        asyncio.run(pause(LAPTOP.suspicion_s + LAPTOP.grace_s + 1))  # the outage outlasts failure detection
        assert rig.trace() == [], "an effect left during the outage"
        assert "sesame" not in json.dumps([rig.get(name, "/status") for name in NAMES])
        nats.start()
        asyncio.run(replies(nats, phases=3))
        for task in HELD:
            rig.outcome(task)
        assert Counter(rig.trace()) == Counter(HELD)

        wait_for_status(rig, "one mesh again", is_whole)
        asyncio.run(send(nats, 3))
        victim = rig.processes.pop("b")
        victim.kill()
        victim.wait()
        asyncio.run(send(nats, 4))
        wait_for_status(rig, "all turns", lambda status: status["tasks"]["done"] == 5 * TURNS * len(CHATS) + len(HELD))
        found = asyncio.run(replies(nats, phases=5))
    for chat in CHATS:
        histories = [reply["history"] for reply in found if reply["chat"] == chat]
        assert histories == [list(range(turn + 1)) for turn in range(5 * TURNS)]
    assert "sesame" not in "".join(log.read_text() for log in tmp_path.glob("*.log"))
