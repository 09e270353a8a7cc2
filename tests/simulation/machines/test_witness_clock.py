"""While the laptop is away, one wrong clock of the other two must not stop or advance the schedules."""

import asyncio
from datetime import datetime, timedelta

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.mesh.clock_vote import ClockVote

HOUR_S, YEAR_S = 3600, 365 * 86_400


class Home(Lab):
    def __init__(self, *, declares=True):
        super().__init__(self._agent, ("server", "witness", "laptop"))
        self.nodes["witness"].witness = True
        self.ran = []
        self._declares = declares

    def _agent(self, world, feed):
        if world.name == "witness":
            return new_agent("kevin", guard="available")
        agent = new_agent("kevin")

        @agent.task("note")
        async def note(ctx, payload):
            self.ran.append(payload)

        @agent.task("remind")
        async def remind(ctx, payload):
            await ctx.schedule("tea", "note", "Tea!", at=await ctx.now() + timedelta(seconds=3))

        if self._declares:
            agent.every("2s", name="tick")(note)
        return agent

    async def boot_without_the_laptop(self, **offsets_s):
        await self.form()
        await asyncio.sleep(2)
        self.kill("laptop")
        await asyncio.sleep(2)
        for name, offset_s in offsets_s.items():
            self.kill(name)
            self.skew(name, offset_s)
        for name in offsets_s:
            self.start(name)
        await self.sure(self.is_formed)
        await asyncio.sleep(3)
        self.ran.clear()


async def punctual_occurrences(offsets_s):
    """Count the occurrences of ten seconds that have the right time."""
    home = Home()
    await home.boot_without_the_laptop(**offsets_s)
    await asyncio.sleep(10)
    now_s = home.world("server").host_wall() - offsets_s.get("server", 0)
    return sum(0 <= now_s - datetime.fromisoformat(one["slot"]).timestamp() < 12 for one in home.ran)


@pytest.mark.parametrize(
    "offsets_s",
    [
        {"witness": -30},
        {"witness": -50 * YEAR_S},
        {"witness": YEAR_S},
        {"witness": -HOUR_S, "server": 0},
        {"server": HOUR_S},
    ],
    ids=str,
)
def test_a_schedule_keeps_its_time(offsets_s):
    assert run(punctual_occurrences, offsets_s) == 5


def test_following_the_slower_clock_is_caught(bug_patch):
    bug_patch.setattr(ClockVote, "_judge_witnesses", lambda *_: None)
    assert run(punctual_occurrences, {"witness": -HOUR_S}) == 0


def test_a_reminder_comes_in_time():
    async def scenario():
        home = Home(declares=False)
        await home.boot_without_the_laptop(witness=-HOUR_S)
        assert await home.outcome("remind", name="server") == (True, None)
        await home.sure(lambda: home.ran == ["Tea!"], 5)

    run(scenario)
