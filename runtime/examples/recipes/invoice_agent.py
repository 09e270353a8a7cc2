"""Runs the agent loop in Telegram and on a schedule.

Put OPENAI_API_KEY and TELEGRAM_TOKEN into `.env`, and your own Telegram user id into `allow` below:

    actonce install loop telegram
    actonce dev invoice_agent.py:agent --env-file .env

Outside a chat, the handler passes a text to `run_turn`, and sends the answer itself. The channel does the rest: it
shows buttons for `approve`, delivers the reminders, and tells the user if a turn has failed.
"""

import os
from datetime import timedelta
from typing import Any

from openai import AsyncOpenAI

from actonce import Agent, Context, FileSink
from actonce.channels import Message
from actonce.channels.telegram import Telegram
from actonce.loop import ToolError, approve, run_turn, sent_at

MODEL: dict[str, Any] = {"client": AsyncOpenAI(), "model": "gpt-5.4-mini"}

agent = Agent("invoices")
agent.sink("refunds", FileSink("refunds.jsonl"))
agent.sink("tips", FileSink("tips.jsonl"))
telegram = Telegram(agent, os.environ["TELEGRAM_TOKEN"], allow=[8123])


async def refund(ctx: Context, invoice: int) -> str:
    """Refund an invoice."""
    if is_approved := await approve(ctx, f"Refund invoice {invoice}?"):
        await ctx.post("refunds", {"invoice": invoice})
    return "Refunded." if is_approved else "The user has declined."


async def remind(ctx: Context, text: str, in_minutes: int) -> str:
    """Remind the user later."""
    if in_minutes < 1:
        raise ToolError("That time has passed.")
    due = sent_at(ctx) + timedelta(minutes=in_minutes)  # Counts from the message, however long the turn has waited.
    await ctx.schedule(str(await ctx.uuid()), "reminder", text, at=due)
    return "The reminder is set."


@agent.task("reminder")
async def reminder(ctx: Context, text: str) -> str:
    """The channel sends this result to the user, because a tool has scheduled the task and it has no side effect."""
    return f"Reminder: {text}"


@telegram.on_message
async def answer(ctx: Context, message: Message) -> None:
    text = await run_turn(ctx, message.text, prompt="Help with invoices.", tools=[refund, remind], **MODEL)
    await telegram.reply(ctx, message, text)


@agent.cron("0 8 * * *")
async def tip(ctx: Context, occurrence: object) -> None:
    """This task has no conversation, so the model reads only the one message."""
    await ctx.post("tips", await run_turn(ctx, "Write today's tip.", prompt="You teach bookkeeping.", **MODEL))
