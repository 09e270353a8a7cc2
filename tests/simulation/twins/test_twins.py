"""Twins in virtual time of the checks on real processes that need a quiet machine, and so run only in the soak tier.

Each scenario names its original, and must catch a planted bug.
"""

import asyncio
from contextlib import asynccontextmanager

import anyio
import pytest
from tests.agents import in_modes, new_agent
from tests.runtime.harness import Lab, run
from tests.simulation import planted
from tests.simulation.conversations import planted_conversations
from tests.simulation.mesh import GIVEN_UP_S, Mesh, Plan

from actonce.core.settings import EAGER_ARCHIVE, LAN
from actonce.engine.engine import Engine
from actonce.facade.queries import Queries
from actonce.facade.status.steps import finish
from actonce.mesh.gossip import Gossip
from actonce.mesh.membership import Membership
from actonce.sim.feed import FeedSink
from actonce.storage.archived_memory import ArchivedMemory
from actonce_transports.limits import Timings

pytestmark = pytest.mark.slow

LOOK_S = 0.05
CHATS = 50
TURNS = 20
NAMES = 60


@asynccontextmanager
async def loaded(mesh):
    """Send 40 messages a second to the replicas that take them. Yields when each was sent."""
    asked = {}

    async def load():
        while True:
            key = f"m{len(asked)}"
            asked[key] = mesh.loop.time()
            mesh.ask(key, *(one.me.name for one in mesh.live() if one.claims.enabled and not one.world.paused))
            await asyncio.sleep(0.025)

    loading = asyncio.create_task(load())
    try:
        await mesh.lapse(0.5)
        yield asked
    finally:
        loading.cancel()


async def blocked_loop():
    """`tests/lab/test_blocking.py`, strict."""
    mesh = Mesh(1, "abc", Plan(work_s=(0.2, 0.2)))
    await mesh.form()
    key = mesh.key_of("b")
    mesh.ask(key)
    await mesh.sure(lambda: bool(mesh.started))
    mesh.world("b").runner.block.begin()
    for _ in range(round(20.0 / LOOK_S)):
        await mesh.lapse(LOOK_S)
        for engine in mesh.live():
            view = engine.membership.view
            assert (len(view.members), len(view.lingering)) == (3, 0), "a replica was suspected"
            oldest = min(peer.contact for peer in engine.membership.peers.values())
            assert engine.world.now() - oldest < LAN.contact_window_s, "a heartbeat was late"
    mesh.world("b").runner.block.end()
    await mesh.check_once([key])
    assert len(mesh.started) == 1


async def rolling_restart():
    """`tests/lab/test_rolling.py`, timed. Here every restart must keep the bound, not only one."""
    mesh = Mesh(1, "abc", Plan(work_s=(0.01, 0.01)))
    mesh.one_host = False
    await mesh.form()
    async with loaded(mesh) as asked:
        for name in mesh.names:
            await mesh.leave(name)
            mesh.isolate(name)  # as when its machine is replaced: no refused connection proves its end
            await mesh.lapse(GIVEN_UP_S)
            mesh.heal()
            mesh.start(name)
            assert await mesh.whole(), mesh.story()
    await mesh.check_once(list(asked))
    longest_s = max(post.at - asked[post.body["re"]] for post in mesh.feed.posts)
    assert longest_s < LAN.suspicion_s, "a restart was noticed as a death is"


class SlowSink(FeedSink):
    """Takes its time before the gate, so that a stop finds posts there."""

    async def publish(self, body, key, fence, gate):
        await anyio.sleep(0.3)
        return await super().publish(body, key, fence, gate)


async def stop_while_posting(seconds):
    """`tests/lab/test_stops.py`, with a lookup."""
    mesh = Mesh(1, "abc", Plan(work_s=(0.05, 0.05), make_sink=SlowSink))
    mesh.feed.delay_s = (0.04, 0.04)
    left = []
    mesh.feed.on_publish = lambda world, key, fence, body: left.append((world.name, key))
    await mesh.form()
    async with loaded(mesh) as asked:
        left.clear()
        await mesh.sure(lambda: any(name == "b" for name, _ in left))
        mesh.pause("b")
        running = {start.task for start in mesh.started if start.replica == "b" and start not in mesh.ended}
        assert any(key.rpartition("/")[0] in running for _, key in left)
        await mesh.lapse(seconds)
        is_missed = all(len(mesh.engine(name).membership.view.members) == 2 for name in "ac")
        left.clear()
        mesh.resume("b")
        assert await mesh.whole(), mesh.story()
    overtaken = running & {start.task for start in mesh.started if start.replica != "b"}
    if seconds > GIVEN_UP_S:
        assert is_missed
        assert overtaken == running
        stale = [key for name, key in left if name == "b" and key.rpartition("/")[0] in running]
        assert not stale, "it posted when it woke"
    else:
        assert len({start.task for start in mesh.started}) == len(mesh.started), "a short stop cost it a task"
    await mesh.check_once(list(asked))


@in_modes(guard="available")
async def short_stop():
    await stop_while_posting(0.5)


async def long_stop():
    await stop_while_posting(Timings().handshake_s + 1.0)


def fails(chat, number):
    return chat % 10 == 0 and number == 4


def chat_agent(world, feed):
    agent = new_agent("chat")
    agent.sink("room", FeedSink(feed, world))

    @agent.task("chat", conversation=lambda message: message["chat"], retries=0)
    async def chat(ctx, message):
        history = ctx.conversation.list("history")
        seen = list(history)
        await anyio.sleep(0.05 + message["chat"] / 200)
        if fails(message["chat"], message["n"]):
            raise ValueError("this turn fails")
        await ctx.post("room", {**message, "seen": seen})
        history.append(message["n"])

    return agent


@in_modes(guard="available")
async def conversations():
    """`tests/lab/test_conversations.py`, with 50 conversations."""
    lab = Lab(chat_agent, "abc")

    async def converse(chat, numbers):
        for number in numbers:
            key = f"{chat}-{number}"
            tries = chat + number
            while f"chat/{key}" not in lab.acknowledged:
                lab.submit(lab.names[tries % 3], "chat", {"chat": chat, "n": number}, key)
                tries += 1
                await lab.until(lambda key=key: f"chat/{key}" in lab.acknowledged[-2 * CHATS :], 0.5)

    @asynccontextmanager
    async def during(numbers):
        async with asyncio.timeout(lab.wait_s), asyncio.TaskGroup() as users:
            for chat in range(CHATS):
                users.create_task(converse(chat, numbers))
            await lab.sure(lambda: len(lab.feed.posts) >= CHATS * (numbers[0] + 1))
            yield
        for post in lab.feed.posts:
            earlier = [number for number in range(post.body["n"]) if not fails(post.body["chat"], number)]
            assert post.body["seen"] == earlier, "a turn did not see all earlier ones"

    await lab.form("ab")
    async with during(range(8)):
        lab.start("c")
    assert await lab.whole()
    async with during(range(8, 14)):
        lab.restart("a")
    assert await lab.whole()
    async with during(range(14, TURNS)):
        lab.pause("b")
        await lab.lapse(3.0)
        lab.resume("b")
    assert await lab.done(), lab.story()
    for chat in range(CHATS):
        numbers = [number for number in range(TURNS) if not fails(chat, number)]
        answered = [(post.body["n"], post.body["seen"]) for post in lab.feed.posts if post.body["chat"] == chat]
        assert answered == [(number, numbers[:index]) for index, number in enumerate(numbers)]
    outcomes = [lab.engine("c").ledger.task(task).done for task in set(lab.acknowledged)]
    assert sum(not done.ok for done in outcomes) == CHATS // 10


async def memory_after_restart_and_join():
    """`tests/benchmarks/test_memory_benchmark.py`."""
    agent = new_agent("notes")
    values = {f"note-{number}": f"{number:0100}" for number in range(NAMES)}

    @agent.task("remember")
    async def remember(ctx, name):
        ctx.memory[name] = values[name]

    lab = Lab(agent, "abcd", EAGER_ARCHIVE)
    await lab.form("abc")
    for number, name in enumerate(values):
        lab.submit(lab.names[number % 3], "remember", name, name)
    await lab.sure(lambda: len(lab.acknowledged) == NAMES)
    assert await lab.quiet()
    await lab.lapse(1.0)
    lab.restart("c")
    lab.start("d")
    assert await lab.whole()
    for replica in "cd":
        queries = Queries(lab.engine(replica))
        found = {name: page["value"] for name in values if (page := finish(queries.recall(name)))}
        assert found == values, "a name is missing or wrong"


def heartbeats_on_the_handler_loop(patch):
    send = Gossip._send_heartbeat
    patch.setattr(
        Gossip, "_send_heartbeat", lambda self, to, **how: self._world.runner.block.run(lambda: send(self, to, **how))
    )


def leaves_without_a_word(patch):
    patch.setattr(Engine, "_announce_leaving", lambda self: None)
    patch.setattr(Engine, "stop", lambda self: None)


def given_up_after_two_heartbeats(patch):
    planted.grace_off(patch)
    patch.setattr(Membership, "_suspicion_s", lambda self, member: 2 * LAN.heartbeat_s)
    patch.setattr(Membership, "quiet_members", lambda self, for_s: list(self.view.members - {self.me}))


def deaf(patch):
    planted.gate_open(patch)
    patch.setattr("actonce.tasks.executor.Executor.revoke", lambda *args, **kwargs: None)


def archived_memory_not_copied(patch):
    patch.setattr(ArchivedMemory, "merge", lambda self, key, theirs: False)


TWINS = [
    (blocked_loop, heartbeats_on_the_handler_loop, "a heartbeat was late|a replica was suspected"),
    (rolling_restart, leaves_without_a_word, "a restart was noticed"),
    (short_stop, given_up_after_two_heartbeats, "a short stop cost it a task"),
    (long_stop, deaf, "it posted when it woke"),
    (conversations, planted_conversations.claims_of_others_ignored, "did not see all earlier ones"),
    (memory_after_restart_and_join, archived_memory_not_copied, "a name is missing"),
]


@pytest.mark.parametrize("scenario", [scenario for scenario, _, _ in TWINS])
def test_the_check_holds(scenario):
    run(scenario)


@pytest.mark.parametrize(("scenario", "plant", "says"), TWINS)
def test_a_planted_bug_is_caught(scenario, plant, says, bug_patch):
    plant(bug_patch)
    with pytest.raises(AssertionError, match=says):
        run(scenario)
