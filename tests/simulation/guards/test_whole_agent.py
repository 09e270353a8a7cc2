"""`Agent(guard="majority")` guards all that the agent declares."""

from datetime import timedelta

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.guards.storm import Storm

from actonce import Agent, ConfigError, NonRetryable, TaskFailed
from actonce.channels import Channel, Message
from actonce.channels.api import Api
from actonce.channels.sink import ChatSink
from actonce.facade.status import reporting
from actonce.sim.feed import FeedSink
from actonce.testing import Harness


class RoomSink(ChatSink):
    size_max = 4_000
    can_lookup = True
    lookup_lag_s = 0.0

    def __init__(self, feed_sink):
        super().__init__(Api("http://127.0.0.1:9", service="Room", tokens=[], timeout_s=0.1, proxy=None, keeps=False))
        self._feed = feed_sink
        self.lookup = feed_sink.lookup

    def render(self, text, *, markup):
        return text

    async def _ping(self):
        pass

    async def _send(self, post, key, gate):
        return await self._feed.publish(post.text, key, 0, gate)


class Room(Channel):
    """Polls a list of messages."""

    def __init__(self, agent, sink, messages):
        super().__init__(agent, name="room", sink=RoomSink(sink), allow=lambda message: True)
        self._messages = messages

    def escape(self, text):
        return text

    def _declare_source(self, *, guard):
        @self._agent.poll(0.5, kind=self.name, name=self.name, guard=guard)
        async def poll(ctx, cursor):
            return [(one.id, one) for one in self._messages[cursor or 0 :]], len(self._messages)


def shop(guard, messages):
    def make(world, feed):
        agent = new_agent("shop", guard=guard)
        agent.sink("out", FeedSink(feed, world))
        room = Room(agent, FeedSink(feed, world), messages)

        @agent.task("buy", conversation=lambda number: number % 5)
        async def buy(ctx, number):
            await ctx.step("think", anyio.sleep, 1)
            if await ctx.wait_for("approval"):
                await ctx.post("out", f"order {number}")
                await ctx.spawn("ship", number)
                due = await ctx.now() + timedelta(seconds=7)
                await ctx.schedule(str(await ctx.uuid()), "remind", number, at=due)

        @agent.task("ship")
        async def ship(ctx, number):
            await ctx.step("pack", anyio.sleep, 1)
            await ctx.post("out", f"child {number}")

        @agent.task("remind")
        async def remind(ctx, number):
            await ctx.post("out", f"reminder {number}")

        @agent.task("fail")
        async def fail(ctx, number):
            await anyio.sleep(1)
            raise NonRetryable("sold out")

        @agent.on_failure("fail")
        async def apologize(ctx, failure):
            await ctx.post("out", f"hook {failure.payload}")

        @agent.every(3, missed="all", overlap="allow")
        async def tick(ctx, payload):
            await ctx.post("out", f"tick {payload['slot']}")

        @room.on_message
        async def answer(ctx, message: Message):
            await ctx.step("think", anyio.sleep, 1)
            await room.reply(ctx, message, f"answer {message.id}")

        return agent

    return make


async def miscounted_in_a_storm(guard, seed, **options):
    def request(number):
        storm.order("buy", number, approval="approval")
        storm.order("fail", number)
        messages.append(Message(id=str(number), chat=str(number % 3), text="hello"))

    messages = []
    storm = Storm(shop(guard, messages), seed)
    await storm.blow(request, **options)
    ticks = {post.body for post in storm.feed.posts if post.body.startswith("tick")}
    assert len(ticks) >= (storm.loop.time() - 10) // 3
    kinds = ("order", "child", "reminder", "hook", "answer")
    return storm.miscounted({f"{kind} {number}" for kind in kinds for number in range(storm.requests)} | ticks)


@pytest.mark.promise("A long partition splits the mesh")
@pytest.mark.seeds(slow=[1], soak=range(2, 40))
def test_nothing_is_doubled_or_lost_under_partitions_kills_and_a_deploy(seed):
    assert run(miscounted_in_a_storm, "majority", seed) == {}


@pytest.mark.slow
def test_without_the_guard_the_same_faults_double_every_kind_of_work():
    miscounted = run(lambda: miscounted_in_a_storm("available", 1, long_cut_s=20))
    doubled = {body.split()[0] for body, count in miscounted.items() if count > 1}
    assert doubled == {"order", "child", "reminder", "hook", "answer", "tick"}


def nothing(ctx, payload):
    pass


def test_it_is_the_guard_of_every_declaration_that_names_none():
    agent = new_agent("shop", guard="majority")
    agent.task("plain")(nothing)
    agent.task("free", guard="available")(nothing)
    agent.on_failure("plain")(nothing)
    agent.cron("@daily", name="daily")(nothing)
    agent.every(5, name="often")(nothing)
    agent.poll(5, kind="plain", name="poll")(nothing)
    agent.merge("mood")(nothing)
    Room(agent, FeedSink(None, None), []).on_message(nothing)
    assert len(agent.tasks) == 9
    assert [kind for kind, spec in agent.tasks.items() if spec.guard != "majority"] == ["free"]
    assert Agent("shop").guard == "majority"


def test_an_unknown_guard_is_refused_at_once():
    with pytest.raises(ConfigError, match="guard='quorum': use 'available' or 'majority'"):
        Agent("shop", guard="quorum")


def reminding(agent, **options):
    agent.task("remind")(nothing)

    @agent.task("reply", conversation=str, retries=0, **options)
    async def reply(ctx, chat):
        await ctx.schedule("stretch", "remind", at=await ctx.now() + timedelta(hours=1))

    return agent


@pytest.mark.parametrize("guard", ["majority", "fenced"])
def test_a_harness_sets_the_reminder_of_a_guarded_agent_without_a_roster_or_lock_service(guard):
    with Harness(reminding(new_agent("shop", guard=guard))) as bot:
        bot.submit("reply", "ada").result()
        bot.skip("2h")
        assert [task.state for task in bot.tasks("remind")] == ["done"]


def test_a_harness_refuses_a_reminder_that_lacks_the_guard_of_its_chat():
    with (
        Harness(reminding(new_agent("shop", guard="available"), guard="majority")) as bot,
        pytest.raises(TaskFailed, match="'majority'"),
    ):
        bot.submit("reply", "ada").result()


@pytest.mark.parametrize(("guard", "warnings"), [("available", 1), ("majority", 0)])
def test_an_unguarded_child_of_a_guarded_task_gets_one_warning(guard, warnings, caplog):
    agent = new_agent("shop", guard=guard)
    agent.task("ship")(nothing)

    @agent.task("buy", guard="majority")
    async def buy(ctx, payload):
        await ctx.spawn("ship", None)

    with Harness(agent) as bot:
        for _ in range(2):
            bot.submit("buy").result()
    assert caplog.text.count("its child 'ship' has none") == warnings


def test_the_survivor_of_two_voters_says_that_a_witness_is_missing():
    async def scenario():
        agent = new_agent("shop", guard="majority")
        agent.task("plain")(nothing)
        lab = Lab(agent, "ab", roster=("a", "b"))
        await lab.form()
        await lab.sure(lambda: len(lab.engine("a").electorate.in_reach()) == 2)
        lab.kill("b")
        await lab.sure(lambda: any("actonce witness" in fact for fact in reporting.degraded(lab.engine("a"))))

    run(scenario)
