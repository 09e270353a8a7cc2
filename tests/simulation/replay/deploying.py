"""A task that begins with one handler and goes on with another."""

from tests.agents import new_agent

from actonce import CallableSink
from actonce.testing import Harness


def release(handler, **options):
    agent = new_agent("shop")
    for name in ("out", "other"):
        agent.sink(name, CallableSink(print, lookup=print))
    agent.task("job", **options)(handler)

    async def child(ctx, payload):
        await ctx.post("out", f"{ctx.task.partition('/')[0]} {payload}")

    for kind in ("ship", "audit"):
        agent.task(kind)(child)
    return agent


def deployed(old, new, at="during wait_for approval", **options):
    """A harness whose task has begun with one handler and goes on with another, and that task."""
    bot = Harness(release(old, **options))
    bot.deploy(release(new, **options), at=at)
    return bot, bot.submit("job", key="1")
