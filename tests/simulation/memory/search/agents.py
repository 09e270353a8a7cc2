"""Declares a generated program as an agent, with the tasks that write to its names meanwhile."""

import asyncio
import re

from tests.simulation.history.search.agents import compiled

from actonce import Agent, CallableSink, Step

ITEM = re.compile(r"(?:list|map|set|counter|register|text)-\d+")
BASE = 10
"""Each addition to the counter has a digit of its own, so its value tells which additions it holds."""


def items_in(value):
    return ITEM.findall(str(value).lower())


def as_items(number):
    digits = reversed(str(max(number, 0)))
    return [f"counter-{place}" for place, digit in enumerate(digits) for _ in range(int(digit))]


def as_number(items):
    return sum(BASE ** int(item.removeprefix("counter-")) for item in items)


def as_lines(items):
    return "".join(f"{item}\n" for item in items)


async def call(function):
    return function()


async def add(ctx, numbers):
    """Add new items to every name."""
    for number in numbers:
        ctx.memory.list("list").append(f"list-{number}")
        ctx.memory.map("map")[f"field{number}"] = f"map-{number}"
        ctx.memory.set("set").add(f"set-{number}")
        ctx.memory.counter("counter").add(BASE**number)
        ctx.memory["register"] = [*ctx.memory.get("register", []), f"register-{number}"]
        ctx.memory.text("text").append(f"text-{number}\n")


async def swap(ctx, numbers):
    """Take an item from each collection and add another, so that no length changes."""
    (number,) = numbers
    notes, fields, members = ctx.memory.list("list"), ctx.memory.map("map"), ctx.memory.set("set")
    taken = [notes.pop(0) if notes else None, fields.get("field0"), min(members, default="none")]
    members.discard(taken[-1])
    notes.append(f"list-{number}")
    fields["field0"] = f"map-{number}"
    members.add(f"set-{number}")
    ctx.memory.text("text").insert(0, f"text-{number}\n")
    return taken


def make_agent(program, *, point, think, deliver):
    """Return the agent. It awaits `point(number)`, `think()` in each model call, and `deliver(value)` for an output."""

    async def model(value, client=None):
        await think()
        return value.upper() if isinstance(value, str) else [str(item).upper() for item in value]

    async def send(value, key=None):
        await deliver(value)
        return "sent"

    async def child(ctx, value):
        return value

    given = (as_items, as_lines, as_number, asyncio, call, model, send, Step)
    namespace = {"__name__": "generated", "point": point} | {value.__name__: value for value in given}
    exec(compiled(program.source), namespace)
    agent = Agent("notes", guard=program.guard, replay=program.replay)
    agent.sink("out", CallableSink(send))
    agent.task("job", retries=5, retry_for="1h")(namespace["job"])
    for handler in (add, swap, child):
        agent.task(handler.__name__)(handler)
    return agent
