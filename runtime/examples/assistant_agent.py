"""A personal assistant: it merges quick messages, stops when told, sets reminders, and forgets you on request.

actonce dev assistant_agent.py:agent
actonce submit chat '{"user": "ada", "text": "remind me stand-up: 0 9 * * mon"}' --wait 10

It also knows "research TOPIC...", "stop", "reminders", "drop NAME" and "forget me". It writes to replies.jsonl.
"""

import asyncio
from dataclasses import dataclass

from actonce import Agent, Concurrency, Context, Failure, FileSink, ScheduleInvalid

agent = Agent("assistant")
agent.sink("chat", FileSink("replies.jsonl"))


@dataclass
class Message:
    user: str
    text: str


async def ask_model(history: list[str], texts: list[str]) -> str:
    """Call your model here, and give it `use_tool`."""
    return f"You said {' '.join(texts)!r}, after {len(history)} earlier messages."


async def say(ctx: Context, text: str) -> str:
    await ctx.post("chat", {"user": ctx.conversation.key, "text": text})
    return text


@agent.task("chat", conversation=lambda m: m.user, interrupt=lambda m: m.text in ("stop", "forget me"))
async def chat(ctx: Context, message: Message) -> str:
    if message.text == "forget me":
        await ctx.erase_conversation()
        return await say(ctx, "I will forget you.")
    if message.text == "stop":
        stopped = [one for turn in await ctx.failures() if turn.cause == "interrupted" for one in turn.messages]
        stopped += await ctx.take_messages()  # and what had not begun
        return await say(ctx, f"Stopped: {', '.join(one.text for one in stopped) or 'nothing'}.")
    messages = [message, *await ctx.take_messages(quiet="0.5s")]
    answers = [await use_tool(ctx, one) for one in messages]
    if texts := [one.text for one, answer in zip(messages, answers, strict=True) if answer is None]:
        history = ctx.conversation.list("history")
        answers.append(await ctx.step("model", ask_model, history.last(20), texts))
        for text in texts:
            history.append(text)
    return await say(ctx, " ".join(filter(None, answers)))


async def use_tool(ctx: Context, message: Message) -> str | None:
    match message.text.split():
        case ["remind", "me", *words]:
            name, _, line = " ".join(words).partition(": ")
            try:
                reminder = await ctx.schedule(name, "remind", name, cron=line, tz="Europe/Berlin")
            except ScheduleInvalid as error:
                return str(error)  # it says how to correct the call
            return f"The first is at {reminder['next']}."
        case ["reminders"]:
            return ", ".join(one["name"] for one in await ctx.schedules()) or "You have none."
        case ["drop", *words] if words:
            return "Dropped." if await ctx.unschedule(" ".join(words)) else "There is no such reminder."
        case ["research", *topics] if topics:
            spawns = [ctx.spawn(research, Message(message.user, one)) for one in topics]
            jobs = await asyncio.gather(*spawns)
            return " ".join(await ctx.gather(*jobs))
    return None


@agent.task("research", concurrency=Concurrency(2, key=lambda job: job.user, per_cell=True))
async def research(ctx: Context, job: Message) -> str:
    await ctx.sleep("20s")  # in place of a long search
    return f"All about {job.text}."


@agent.task("remind")
async def remind(ctx: Context, name: str) -> None:
    await say(ctx, f"Reminder: {name}")


@agent.on_failure(chat)
async def apologise(ctx: Context, failure: Failure) -> None:
    if failure.cause != "interrupted":
        await say(ctx, f"Sorry, I could not answer {' '.join(one.text for one in failure.messages)!r}.")
