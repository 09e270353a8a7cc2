"""What a skip lets expire in `Harness` also expires under `explore`, and no sooner."""

import pytest
from tests.agents import new_agent

from actonce import StreamLost
from actonce.testing import Harness, explore


def a_key(agent):
    @agent.task("job", retention="1h")
    async def job(ctx, _):
        pass

    def scenario(bot):
        bot.submit("job", key="ann")
        bot.skip("1d")
        assert not bot.submit("job", key="ann").new
        bot.skip("3d")
        assert bot.submit("job", key="ann").new

    return scenario


def a_key_in_one_long_skip(agent):
    @agent.task("job", retention="300d")
    async def job(ctx, _):
        pass

    def scenario(bot):
        bot.submit("job", key="ann")
        bot.skip("304d")
        assert bot.submit("job", key="ann").new

    return scenario


def an_idle_conversation(agent):
    @agent.task("job", conversation=lambda text: "ada", conversation_idle="10h")
    async def job(ctx, text):
        ctx.conversation.list("items").append(text)

    def scenario(bot):
        bot.submit("job", "tea")
        bot.skip("9h")
        assert bot.memory("items", conversation=("job", "ada")) == ["tea"]
        bot.skip("3h")
        assert bot.memory("items", conversation=("job", "ada")) is None

    return scenario


def a_stream(agent):
    @agent.task("job")
    async def job(ctx, _):
        ctx.emit("Hello")

    def scenario(bot):
        task = bot.submit("job")
        bot.skip("1h")
        with pytest.raises(StreamLost):
            task.events()

    return scenario


def a_daily_budget(agent):
    agent.quota("model", 1, "day")

    @agent.task("ask", retries=0)
    async def ask(ctx, _):
        async with ctx.quota("model", timeout="10s"):
            pass

    @agent.task("job")
    async def job(ctx, _):
        """Meets the crash, which would otherwise use the budget up."""

    def scenario(bot):
        assert bot.submit("ask").state == "done"
        bot.skip("1d")
        assert bot.submit("ask").state == "done"
        bot.submit("job")

    return scenario


@pytest.mark.parametrize("program", [a_key, a_key_in_one_long_skip, an_idle_conversation, a_stream, a_daily_budget])
def test_a_skip_ends_what_it_ends_in_the_harness(program):
    agent = new_agent("shop")
    scenario = program(agent)
    with Harness(agent) as bot:
        scenario(bot)
    explore(agent, scenario, only="crash before return job")
