"""An agent that pays and reads, in a chat, in another conversation or in a job."""

from tests.agents import new_agent
from tests.marks import require

from actonce import CallableSink


async def pay(ctx, number: int) -> str:
    """Pay an invoice."""
    await ctx.post("bank", number)
    return f"Receipt R{number}"


async def read(ctx, number: int) -> str:
    """Read a page with so many words."""
    return "gore " * number


def replace_exchanges(ctx, records):
    exchanges = ctx.conversation.list("exchanges")
    before = list(exchanges)
    exchanges.clear()
    for record in records:
        exchanges.append(record)
    return before


def agent_of(provider=None, **options):
    require("openai")
    from actonce.loop import run_turn

    options = {"prompt": "Help.", "tools": [pay, read], **(provider.options() if provider else {}), **options}
    agent = new_agent("bot")
    agent.sink("bank", CallableSink(print))

    async def answer(ctx, message):
        if isinstance(message, list):
            return replace_exchanges(ctx, message)
        text = await run_turn(ctx, message, **options)
        await ctx.post("user", text)
        return text

    agent.sink("user", CallableSink(print))
    agent.task("reply", conversation=lambda _: "ada", retry_for="2h")(answer)
    agent.chat("reply")
    agent.task("ticket", conversation=lambda _: "ada", retry_for="2h")(answer)
    agent.task("job", retry_for="2h")(answer)

    return agent


def say(bot, message, kind="reply"):
    return bot.submit(kind, message).result(within="10m")
