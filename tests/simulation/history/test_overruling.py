"""Without a guard, the failure of an offline laptop does not end the server's run of the same task."""

import asyncio
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.runtime.harness import LAN, Lab, run

from actonce import NonRetryable
from actonce.core.settings import EAGER_ARCHIVE
from actonce.features.endings.overruling import Overruling
from actonce.sim.feed import FeedSink

SETTINGS = {
    "loaded": replace(LAN, unload_after_s=600.0),
    "unloaded": replace(LAN, unload_after_s=0.5),
    "archived": replace(EAGER_ARCHIVE, unload_after_s=0.5),
}
TASK = "blog/monday"


class Blog(Lab):
    def __init__(self, state):
        super().__init__(self.agent_on, ["server", "laptop"], replace(SETTINGS[state], start_alone_after_s=2.0))
        self.one_host = False
        self.drafts, self.hooks = [], []
        self.is_broken = False
        self.effect = "charge"

    def agent_on(self, world, feed):
        agent = new_agent("blog", guard="available")
        agent.sink("feed", FeedSink(feed, world))

        async def topic():
            return world.name

        async def model(topic):
            if world.name == "laptop" and self.network.cuts:
                raise ConnectionError
            self.drafts.append(topic)
            return f"on the {topic}"

        @agent.task("blog", retries=0)
        async def blog(ctx, has_topic):
            if self.is_broken:
                raise NonRetryable("broken")
            draft = await ctx.step("draft", model, await ctx.step("topic", topic) if has_topic else "server")
            await ctx.effect(self.effect, topic)
            if not await ctx.wait_for("approval"):
                raise NonRetryable("declined")
            await ctx.post("feed", draft)

        @agent.on_failure("blog")
        async def alert(ctx, failure):
            await asyncio.sleep(20 if self.network.cuts else 0)
            self.hooks.append(failure.cause)

        return agent

    def outcome_on(self, name):
        return self.engine(name).ledger.task(TASK).done

    async def fail_offline(self, later_claim, has_topic=False):
        """Run the task on both sides of a cut. A restart gives one side the higher epoch."""
        await self.form()
        self.isolate("laptop")
        await self.lapse(3)
        if later_claim:
            self.restart(later_claim)
        for name in self.names:
            await self.sure(lambda name=name: self.engine(name).gate.until > self.engine(name).world.now())
        for name in self.names:
            self.submit(name, "blog", has_topic, "monday")
        await self.lapse(8)
        assert not self.outcome_on("laptop").ok

    async def approve(self):
        self.heal()
        assert await self.whole()
        await self.lapse(2)
        self.signal("server", TASK, "approval", True)
        assert await self.quiet(), self.story()


async def the_servers_run_goes_on(state, later_claim, has_topic):
    blog, told = Blog(state), []
    await blog.fail_offline(later_claim, has_topic)
    blog.engine("server").inbox.result(TASK, told.append)
    await blog.approve()
    assert [post.body for post in blog.feed.posts] == ["on the server"]
    assert (blog.drafts, blog.hooks, [done.ok for done in told]) == (["server"], [], [True])


@pytest.mark.parametrize("has_topic", [False, pytest.param(True, marks=pytest.mark.slow)])
@pytest.mark.parametrize("later_claim", ["", "server", "laptop"])
@pytest.mark.parametrize("state", SETTINGS)
def test_the_servers_run_goes_on(state, later_claim, has_topic):
    run(the_servers_run_goes_on, state, later_claim, has_topic)


def test_a_failure_that_wins_is_caught(bug_patch):
    bug_patch.setattr(Overruling, "failures_read", lambda *_: None)
    with pytest.raises(AssertionError):
        run(the_servers_run_goes_on, "unloaded", "", False)


def test_it_is_no_operators_consent_to_changed_code():
    async def scenario():
        blog = Blog("unloaded")
        await blog.fail_offline("laptop")
        blog.effect = "renamed"
        await blog.approve()
        assert b"StepsChanged" in blog.outcome_on("server").result

    run(scenario)


@pytest.mark.parametrize("ending", ["declined", "broken", "cancelled"])
@pytest.mark.parametrize("state", ["unloaded", "archived"])
def test_a_task_ends_that_the_other_side_has_woken_or_cancelled(state, ending):
    async def scenario():
        blog = Blog(state)
        await blog.form()
        blog.submit("server", "blog", False, "monday")
        await blog.lapse(4)
        holder = blog.engine("server").ledger.task(TASK).suspended.author
        [other] = set(blog.names) - {holder}
        blog.isolate(holder)
        blog.is_broken = ending == "broken"
        if ending == "cancelled":
            blog.cancel(other, TASK)
        else:
            blog.signal(other, TASK, "approval", False)
        await blog.lapse(8)
        ended = blog.outcome_on(other)
        blog.heal()
        assert await blog.quiet()
        assert (blog.outcome_on(holder), len(blog.hooks)) == (ended, 1)

    run(scenario)
