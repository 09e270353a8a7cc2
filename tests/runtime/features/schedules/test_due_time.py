"""The agent loop counts "in an hour" from the time at which its task was due."""

from datetime import timedelta

from tests.agents import new_agent

from actonce.engine.handler import adapter_api
from actonce.testing import Harness


def test_a_reminder_is_due_at_its_time():
    agent = new_agent("shop")

    @agent.task("chat", conversation=lambda _: "ada")
    async def chat(ctx, at):
        await ctx.schedule("tea", "remind", None, at=at)

    @agent.task("remind")
    async def remind(ctx, _):
        return adapter_api.due_at(ctx).timestamp()

    with Harness(agent) as bot:
        due = (bot.now + timedelta(hours=1)).replace(microsecond=0).timestamp()
        bot.submit("chat", due)
        bot.skip("2h")
        assert [task.result() for task in bot.tasks("remind")] == [due]
