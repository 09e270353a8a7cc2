"""The agent of the guide for two machines, whose laptop is away for three weeks. The twin of `tests.lab.machines`."""

import asyncio
import runpy
from dataclasses import replace

import httpx
import pytest
from tests.agents import new_agent
from tests.lab.machines import guide
from tests.runtime.harness import Lab, run

from actonce import LAPTOP
from actonce.sim.feed import FeedSink

WEEK_S = 7 * 86_400
SETTINGS = replace(LAPTOP, tick_s=0.25, heartbeat_s=0.5, compact_after_entries=128, compact_absent_after_s=20)
"""Skipped time moves only the wall clocks, so the housekeeping of those weeks must come sooner."""


class Home(Lab):
    """The three machines, with the options of the guide's commands. Equal weights let faults hit more tasks."""

    wait_s = 180

    def __init__(self, file, seed):
        super().__init__(self._agent, guide.NAMES, SETTINGS, seed)
        self._file = file
        self.said = []
        self.one_host = False
        self.nodes["witness"].witness = True
        for name, node in self.nodes.items():
            node.join = ("server", "witness")
            node.bootstrap_expect = 2 if name in node.join else None

    def start(self, name, *, new=False):
        self.settings = replace(SETTINGS, may_lag="--may-lag" in guide.command(f"--name {name}"))
        return super().start(name, new=new)

    def _agent(self, world, feed):
        if world.name == "witness":
            return new_agent("kevin", guard="available")
        agent = runpy.run_path(str(self._file))["agent"]
        agent.sinks["room"] = FeedSink(feed, world)
        return agent

    def get(self, url, params):
        """Answer the poll. The relay forgets no message."""
        posts = [{"id": number, "body": {"from": "ada", "text": text}} for number, text in enumerate(self.said, 1)]
        return httpx.Response(200, json=posts[params["after"] :], request=httpx.Request("GET", url))

    def say(self, count):
        self.said += [f"Remember {len(self.said) + number}" for number in range(count)]

    async def wait_for(self, condition):
        """Wait like `sure`, for a costly condition."""
        for _ in range(self.wait_s):
            if condition():
                return
            await asyncio.sleep(1)
        pytest.fail(self.story())

    async def answered(self):
        await self.wait_for(lambda: not guide.unanswered(self.said, self.feed.posts))

    async def all_vote(self):
        electorates = [engine.electorate for engine in self.live()]
        await self.wait_for(lambda: all(each.is_stable and len(each.in_reach()) == 3 for each in electorates))

    async def begin(self):
        """Start all three, and return while the laptop is in the middle of a reply."""
        for name in self.names:
            self.start(name)
        await self.all_vote()
        await asyncio.sleep(15)
        self.say(12)
        await self.sure(lambda: any(post.replica == "laptop" for post in guide.replies(self.feed.posts)))

    async def verdict(self, skips=0):
        await self.answered()
        await asyncio.sleep(5)
        first = len(self.feed.posts)
        await self.wait_for(lambda: guide.digests(self.feed.posts[first:]))
        return self.failures + guide.violations(self.said, self.feed.posts, skips=skips)


@pytest.fixture
def make_home(tmp_path, monkeypatch):
    def make(seed, code=guide.CODE):
        (tmp_path / "bot.py").write_text(code)
        home = Home(tmp_path / "bot.py", seed)
        monkeypatch.setattr(httpx.Client, "get", home.get)
        return home

    return make


async def three_weeks(make_home, seed, code=guide.CODE, *, is_off=False):
    home = make_home(seed, code)
    await home.begin()
    home.isolate("laptop")
    if is_off:
        home.kill("laptop")
    else:
        home.pause("laptop", suspend=True)
    home.say(5)
    await home.answered()
    await asyncio.sleep(60)
    home.say(guide.LIMIT)
    await home.answered()
    assert guide.busiest_window(guide.replies(home.feed.posts)[-guide.LIMIT :]) == guide.LIMIT, "permits are asleep"
    await asyncio.sleep(5)

    home.skip_time(3 * WEEK_S)
    others = [home.restart(name) for name in ("server", "witness")]  # A running replica distrusts a clock that jumps.
    # Once the others have forgotten the first tasks, no key protects against the laptop's old cursor and open tasks.
    await home.wait_for(lambda: all(engine.ledger.task("reply/13").done is None for engine in others))

    home.kill("server")
    home.say(5)
    if is_off:
        home.start("laptop")
    else:
        home.resume("laptop")
    await asyncio.sleep(25)  # It reaches the relay before it reaches the witness.
    home.heal()
    await home.answered()
    home.start("server")
    await home.all_vote()
    return await home.verdict(skips=1)


@pytest.mark.seeds(slow=[1], soak=[2])
def test_the_laptop_wakes_after_three_weeks_while_the_server_is_down(make_home, seed):
    assert run(three_weeks, make_home, seed) == []


@pytest.mark.seeds(release=[1, 2])
def test_the_laptop_boots_after_three_weeks_while_the_server_is_down(make_home, seed):
    assert run(lambda: three_weeks(make_home, seed, is_off=True)) == []


@pytest.mark.seeds(slow=[1], soak=[2, 3])
def test_each_machine_in_turn_is_lost_with_its_disk(make_home, seed):
    async def scenario():
        home = make_home(seed)
        await home.begin()
        for name in home.names:
            home.isolate(name)
            home.kill(name)
            home.say(5)
            await home.answered()
            home.wipe(name)
            home.heal()
            home.start(name)
            await home.all_vote()
        return await home.verdict()

    assert run(scenario) == []


@pytest.mark.soak
def test_without_the_guard_the_laptop_answers_again(make_home):
    code = guide.CODE.replace('Agent("kevin")', 'Agent("kevin", guard="available")')
    code = code.replace('async with ctx.quota("replies")', "if True")
    assert "the reply 'You said: Remember 20' came 2 times" in run(three_weeks, make_home, 1, code)


@pytest.mark.soak
def test_without_reclaim_the_permits_sleep_with_the_laptop(make_home):
    with pytest.raises(AssertionError, match="permits are asleep"):
        run(three_weeks, make_home, 1, guide.CODE.replace(', reclaim="15s"', ""))
