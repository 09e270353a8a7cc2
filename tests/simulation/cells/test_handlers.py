"""What a handler does is right across cells and during a split, or is refused wherever its slot is."""

import asyncio
import contextlib
from dataclasses import replace

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import dice
from tests.simulation.cells.chatting import MOVING, STAYING
from tests.simulation.cells.deployment import AGENT, Deployment

from actonce import WaitTimeout
from actonce.core.cells import slot_of
from actonce.core.settings import EAGER_ARCHIVE
from actonce.facade.commands import Commands
from actonce.sim.cluster import simulate
from actonce.sim.feed import FeedSink
from actonce_crdt import is_moved, pack_value, unpack_value

FORGETFUL = replace(EAGER_ARCHIVE, retention_s=5.0, forget_after_s=10.0, unload_after_s=0.5)
HERE, AWAY = STAYING[0], MOVING[0]
parted = pytest.mark.parametrize(("parent", "child"), [(HERE, AWAY), (AWAY, HERE)])


class Family(Deployment):
    """`chat/parent` and `job` run the test's handler. Any other turn posts its text, and returns it."""

    def __init__(self, handler, *, declare=lambda agent: None, **options):
        super().__init__(self._agent, **options)
        self.handler = handler
        self.declare = declare
        self.attempts = set()

    def _agent(self, world, feed):
        agent = new_agent(AGENT)
        agent.sink("room", FeedSink(feed, world))

        @agent.task("job")
        async def job(ctx, _):
            self.attempts.add(ctx.attempt)
            return await self.handler(ctx)

        @agent.task("chat")
        async def chat(ctx, message):
            if message is None:
                return await job(ctx, None)
            await ctx.post("room", message["text"])
            await ctx.sleep(message.get("work_s", 0.01))
            await ctx.gather(*message.get("gathers", ()))
            return message["text"] * message.get("times", 1)

        self.declare(agent)
        return agent

    async def begin(self, home="a", two="d"):
        self.home = await self.add("home", home)
        self.two = await self.add("two", two)
        return self

    def owner(self, person):
        return next(one.me.name for one in self.live() if slot_of(f"chat/{person}") in one.ledger.slots.served)

    def say(self, person, message=None, key="parent"):
        name = self.owner(person)
        self.mesh_of(name).submit(name, "chat", message, key, conversation=person)

    def states(self, task):
        states = (one.ledger.task(task) for one in self.live())
        return [state for state in states if state.task and not is_moved(state)]

    async def outcome(self, task="chat/parent"):
        await self.home.sure(lambda: any(state.done for state in self.states(task)))
        assert self.failures == []
        done = next(state.done for state in self.states(task) if state.done)
        return done.ok, unpack_value(done.result)

    async def go(self, person):
        signal = {"task": "chat/parent", "name": "go", "value": pack_value(True), "key": "k"}
        await self.call(self.owner(person), lambda engine, reply: Commands(engine).signal(reply, **signal))

    async def expire(self, task):
        assert self.states(task)
        await self.home.sure(lambda: not self.states(task), 120)

    def texts(self):
        return [post.body for post in self.posts]


@pytest.mark.seeds(quick=[1], soak=range(2, 40))
@pytest.mark.draws_modes
def test_a_fan_out_during_a_split_and_a_crash_runs_each_child_once(seed):
    people = [*MOVING[1:], STAYING[1]]
    texts = [f"{people[number % 4]} {number}" for number in range(24)]

    async def fan_out(ctx):
        children = []
        for text in texts:
            children.append(await ctx.spawn("chat", {"text": text}, conversation=text.split()[0]))
            await ctx.sleep(0.05)
        return await ctx.gather(*children)

    async def scenario():
        family = await Family(fan_out, seed=seed).begin("ab", "de")
        family.say([HERE, AWAY][seed % 2])
        await anyio.sleep(0.3)
        splitting = asyncio.create_task(family.split())
        await anyio.sleep(dice(seed, "crash").uniform(0, 1))
        victim = "abde"[seed // 2 % 4]
        family.mesh_of(victim).restart(victim)
        await splitting
        assert await family.outcome() == (True, texts)
        for person in people:
            assert [one for one in family.texts() if one.split()[0] == person] == texts[people.index(person) :: 4]

    simulate(scenario)


@parted
def test_a_gather_that_a_split_parts_gets_the_real_outcome(parent, child):
    async def handler(ctx):
        return await ctx.gather(await ctx.spawn("chat", {"text": "late", "work_s": 8}, conversation=child))

    async def scenario():
        family = await Family(handler).begin()
        family.say(parent)
        await anyio.sleep(1)
        await family.split()
        assert await family.outcome() == (True, ["late"])
        assert (family.texts(), family.attempts) == (["late"], {1})

    simulate(scenario)


@parted
@pytest.mark.parametrize("is_split_first", [True, pytest.param(False, marks=pytest.mark.slow)])
def test_a_replay_needs_no_child_that_has_expired(parent, child, is_split_first):
    async def handler(ctx):
        [text] = await ctx.gather(await ctx.spawn("chat", {"text": "x", "times": 200_000}, conversation=child))
        await ctx.wait_for("go")
        return len(text)

    async def scenario():
        family = await Family(handler, settings=FORGETFUL).begin()
        if is_split_first:
            await family.split()
        family.say(parent)
        await anyio.sleep(2)
        if not is_split_first:
            await family.split()
        await family.expire("chat/chat/parent>#1")
        await family.go(parent)
        assert await family.outcome() == (True, 200_000)
        assert family.texts() == ["x"]

    simulate(scenario)


@parted
@pytest.mark.slow
def test_a_child_from_before_the_cells_is_not_repeated_and_its_expiry_stops_a_gather(parent, child):
    async def handler(ctx):
        spawned = await ctx.spawn("chat", {"text": "once"}, conversation=child)
        await ctx.wait_for("go")
        return await ctx.gather(spawned, return_exceptions=True)

    async def scenario():
        family = await Family(handler, settings=FORGETFUL).begin()
        family.engine("a").ledger.slots.cell = ""
        family.say(parent)
        await anyio.sleep(2)
        family.home.restart("a")
        await family.split()
        await family.expire("chat/chat/parent>#1")
        await family.go(parent)
        ok, error = await family.outcome()
        assert not ok
        assert "has expired in its cell" in error
        assert family.texts() == ["once"]

    simulate(scenario)


def test_a_task_of_another_cell_is_cancelled_and_gathered_by_its_id():
    async def handler(ctx):
        with contextlib.suppress(WaitTimeout):
            return await ctx.gather("chat/slow", timeout=2)
        words = [await ctx.cancel("chat/slow"), await ctx.cancel("chat/unknown")]
        return words + [str(one) for one in await ctx.gather("chat/slow", "chat/later", return_exceptions=True)]

    async def scenario():
        family = await Family(handler).begin()
        await family.split()
        family.say(AWAY, {"text": "slow", "work_s": 600}, "slow")
        family.say(HERE)
        await anyio.sleep(5)
        family.say(AWAY, {"text": "later"}, "later")
        assert await family.outcome() == (True, ["cancelled", "", "task 'chat/slow' failed: it was cancelled", "later"])

    simulate(scenario)


def test_a_deadlock_within_a_cell_is_still_found():
    async def handler(ctx):
        return await ctx.gather(await ctx.spawn("chat", {"text": "x", "gathers": [ctx.task]}, conversation=AWAY))

    async def scenario():
        family = await Family(handler).begin()
        family.say(HERE)
        assert "would never end" in (await family.outcome())[1]

    simulate(scenario)


async def reads_memory(ctx):
    return ctx.memory.get("name")


async def comes_after_a_turn(ctx):
    await ctx.spawn("chat", {"text": "2"}, after=[await ctx.spawn("chat", {"text": "1"}, conversation=AWAY)])


@pytest.mark.parametrize("is_split", [False, True])
@pytest.mark.parametrize(
    ("handler", "words"),
    [
        (reads_memory, "use ctx.conversation"),
        (comes_after_a_turn, "cannot come after"),
        (lambda ctx: ctx.spawn("job", None, after=["job/other"]), "cannot come after"),
        (lambda ctx: ctx.spawn("chat", {}, conversation=AWAY, after=[ctx.task]), "cannot come after"),
        (lambda ctx: ctx.schedule("daily", "job", every="1d"), "stays in the home cell"),
        (lambda ctx: ctx.schedules(), "stays in the home cell"),
    ],
)
def test_what_cannot_span_cells_is_refused_without_retries(handler, words, is_split):
    async def scenario():
        family = await Family(handler).begin()
        if is_split:
            await family.split()
        name = next(one.me.name for one in family.live() if slot_of("k") in one.ledger.slots.served)
        family.mesh_of(name).put("job", name=name)
        assert words in (await family.outcome("job/k"))[1]
        assert family.attempts == {1}

    simulate(scenario)


def test_children_of_one_slot_keep_their_terms():
    async def handler(ctx):
        for conversation in (None, AWAY):
            first = await ctx.spawn("chat", {"text": "1"}, delay=1, conversation=conversation)
            terms = {"after": [first], "conversation": conversation, "cancel_with_parent": conversation is None}
            await ctx.gather(await ctx.spawn("chat", {"text": "2"}, **terms))

    async def scenario():
        family = await Family(handler).begin()
        await family.split()
        family.say(HERE)
        assert await family.outcome() == (True, None)
        assert family.texts() == ["1", "2", "1", "2"]

    simulate(scenario)


async def cancel_a_family(parent, child, *, is_split_first, is_child_cell_down=False):
    """Return how the default child and the detached one have ended."""

    async def handler(ctx):
        for key, terms in {"default": {}, "detached": {"cancel_with_parent": False}}.items():
            await ctx.spawn("chat", {"text": key, "work_s": 30}, key=key, conversation=child, **terms)
        await ctx.sleep(500)

    family = await Family(handler, settings=replace(EAGER_ARCHIVE, unload_after_s=0.5)).begin()
    if is_split_first:
        await family.split()
    family.say(parent)
    await anyio.sleep(5)
    if not is_split_first:
        await family.split()
    far, near = family.owner(child), family.owner(parent)
    if is_child_cell_down:
        family.mesh_of(far).kill(far)
    family.mesh_of(near).cancel(near, "chat/parent")
    await anyio.sleep(3)
    if is_child_cell_down:
        family.mesh_of(near).restart(near)
        family.mesh_of(far).start(far)
    await anyio.sleep(80)
    return [(await family.outcome(f"chat/chat/parent>{key}"))[0] for key in ("default", "detached")]


@parted
@pytest.mark.parametrize("is_split_first", [False, True])
def test_a_cancellation_reaches_a_child_in_another_cell_and_holds_up_no_split(parent, child, is_split_first):
    assert simulate(lambda: cancel_a_family(parent, child, is_split_first=is_split_first)) == [False, True]


def test_a_cancellation_waits_for_the_cell_of_its_child_through_a_restart():
    assert simulate(lambda: cancel_a_family(HERE, AWAY, is_split_first=True, is_child_cell_down=True)) == [False, True]


def test_a_cancellation_that_stays_in_its_cell_is_caught(bug_patch):
    bug_patch.setattr("actonce.features.cells.far_children.children_of", lambda view, task: [])
    assert simulate(lambda: cancel_a_family(HERE, AWAY, is_split_first=True)) == [True, True]


def test_schedules_of_no_conversation_run_at_home_with_the_memory():
    def declare(agent):
        @agent.every("1s")
        async def plan(ctx, _):
            await ctx.schedule(ctx.task[-9:], "job", at=(await ctx.now()).timestamp() + 1)

    async def job(ctx):
        ctx.memory.counter("jobs").add()
        await ctx.spawn("chat", {"text": str(ctx.memory.counter("jobs").value)}, conversation=AWAY)

    async def scenario():
        family = await Family(job, declare=declare).begin()
        await family.split()
        await family.home.sure(lambda: len(family.posts) >= 8)
        assert family.texts()[:8] == list("12345678")
        assert family.failures == []

    simulate(scenario)


def test_a_task_that_was_stored_without_its_conversation_becomes_a_dead_letter():
    def declare(agent):
        @agent.task("late", conversation=lambda _: AWAY)
        async def late(ctx, _):
            return "ran"

    async def scenario():
        family = await Family(None, declare=declare).begin()
        assert "without its conversation" in (await family.home.outcome("late"))[1]

    simulate(scenario)
