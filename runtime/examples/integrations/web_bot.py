"""A bot for any chat client. Set OPENAI_API_KEY and MODEL, then run `actonce dev web_bot.py:agent`."""

import os
from datetime import timedelta

from openai import AsyncOpenAI

from actonce import Agent, Context, FileSink
from actonce.loop import approve, run_turn, sent_at

MODEL = os.environ["MODEL"]

agent = Agent("shop")
agent.chat("reply", history="client")
agent.sink("orders", FileSink("orders.jsonl"))
agent.task("remind")(lambda ctx, text: f"Reminder: {text}")
client = AsyncOpenAI()


async def buy(ctx: Context, item: str) -> str:
    """Order an item. The user is asked to confirm."""
    if not await approve(ctx, f"Buy {item}?"):
        return "denied"
    await ctx.post("orders", {"item": item})
    return "done"


async def remind(ctx: Context, text: str, in_minutes: float) -> str:
    """Send the user a reminder later."""
    await ctx.schedule(str(await ctx.uuid()), "remind", text, at=sent_at(ctx) + timedelta(minutes=in_minutes))
    return "done"


@agent.task("reply")
async def reply(ctx: Context, message: dict[str, object]) -> str:
    return await run_turn(ctx, message, client=client, model=MODEL, prompt="You run a shop.", tools=[buy, remind])
