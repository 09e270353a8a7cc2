"""A harness at a fixed time, in which a handler makes its calls to schedules."""

from dataclasses import dataclass, replace

from tests.agents import new_agent

from actonce import LAN, FileSink, ScheduleInvalid
from actonce.testing import Harness

START = "2026-10-14T12:00:00Z"


@dataclass
class Reminder:
    text: str


HI = Reminder("hi")


def harness(chat, **settings):
    agent = new_agent("assistant")
    agent.sink("room", FileSink("unused.jsonl"))
    agent.task("chat", conversation=lambda message: "ada")(chat)

    @agent.task("remind")
    async def remind(ctx, reminder: Reminder):
        await ctx.post("room", f"{await ctx.now():%m-%d %H:%M} {reminder.text} {ctx.conversation.key}")

    return Harness(agent, start=START, settings=replace(LAN, **settings))


async def attempt(ctx, **given):
    try:
        return (await ctx.schedule(**{"name": "x", "kind": "remind", "payload": HI, **given}))["next"]
    except ScheduleInvalid as error:
        return str(error)
