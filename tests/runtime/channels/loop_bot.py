"""A messenger's bot on `actonce.loop`. Its model calls the tools that the message names, and repeats their results."""

import asyncio
from datetime import timedelta

from tests.agents import new_agent
from tests.marks import require

from actonce import CallableSink, NonRetryable
from actonce.channels import Message


def telegram(agent):
    return require("actonce.channels.telegram").Telegram(
        agent, "123456:ABC", api_url="http://127.0.0.1:9", allow="anyone"
    )


def matrix(agent):
    return require("actonce.channels.matrix").Matrix(agent, "http://127.0.0.1:9", "token", allow="anyone")


async def model(ctx, messages):
    start = max(index for index, one in enumerate(messages) if one["role"] == "user")
    results = [one["content"] for one in messages[start:] if one["role"] == "tool"]
    match messages[start]["content"].split()[len(results) :]:
        case ["fail", *_] if ctx.attempt == 1:
            raise NonRetryable("a secret")
        case ["outage", *_]:
            raise ConnectionRefusedError
        case ["hang", *_]:
            await asyncio.Event().wait()
        case ["refund" | "remind" as name, *_]:
            return {"tool_calls": [{"id": str(len(results)), "function": {"name": name, "arguments": "{}"}}]}
    return {"content": " ".join(results) or "Hello."}


def make_bot(
    declare=telegram,
    *,
    euros=40,
    by="user",
    around=None,
    reminder=None,
    reminder_options=None,
    client=model,
    **options,
):
    """Return the agent and its channel. `around(ctx, say, answer)` and `reminder(ctx, channel)` replace handlers."""
    require("openai")
    from actonce.loop import approve, run_turn, sent_at

    agent = new_agent("bot")
    agent.sink("bank", CallableSink(lambda body, key: None))
    channel = declare(agent)

    async def refund(ctx):
        if not await approve(ctx, f"Refund {euros}?", timeout="10m", by=by):
            return "Declined."
        await ctx.post("bank", euros)
        return "Refunded."

    async def remind(ctx):
        await ctx.schedule(str(await ctx.uuid()), "reminder", "*tea*", at=sent_at(ctx) + timedelta(seconds=3))
        return "Set."

    @agent.task("reminder", **(reminder_options or {}))
    async def due(ctx, text):
        return await reminder(ctx, channel) if reminder else f"Reminder: {text}"

    @channel.on_message(**options)
    async def handle(ctx, message: Message):
        async def say(text):
            await channel.reply(ctx, message, text)

        async def answer():
            await say(await run_turn(ctx, message.text, client=client, model="m", prompt="", tools=[refund, remind]))

        await (around(ctx, say, answer) if around else answer())

    return agent, channel
