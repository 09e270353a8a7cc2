"""Runs a chore, with the tasks that write to its names meanwhile."""

import asyncio
import itertools
from functools import partial

from tests.simulation.search.items import BASE, as_items
from tests.simulation.search.plans import Place

from actonce import Step

FIRST_ITEMS = [0, 1, 2]
LATE_S = 0.2
APPROVAL_S = 0.8
SETTLE_S = 0.05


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


class ChoreTasks:
    def __init__(self, mesh):
        self.mesh = mesh
        self.users = mesh.users
        self.chore = mesh.program.chore
        self.passed = set()
        self.writing = []
        self.failing_calls = 0
        self.requests = itertools.count()

    def names(self, world):
        """Return the globals that a chore's source needs."""

        async def model(value, client=None):
            wording = await self.mesh.services.ask(world, "chore")
            if self.failing_calls:
                self.failing_calls -= 1
                raise ConnectionError("the model is down")
            if isinstance(value, str):
                return f"{value.upper()}.{wording}"
            return [f"{str(item).upper()}.{wording}" for item in value]

        def noise():
            return f"request {next(self.requests)}"

        given = (as_items, as_lines, as_number, asyncio, call, model, noise, Step)
        return {"point": partial(self.point, world)} | {value.__name__: value for value in given}

    def declare(self, agent, world, handler):
        async def echo(ctx, value):
            await world.alive()
            self.users.await_result(f"chore-{ctx.task}", ctx.task)
            return value

        guard = self.mesh.setup.chore_guard
        agent.task("chore", guard=guard, retries=5, retry_for="1h")(handler)
        for other in (add, swap, echo):
            agent.task(other.__name__, guard=guard)(other)

    async def point(self, world, number):
        """Let the other tasks write before this statement, once. No run goes on until they have."""
        await world.alive()
        is_first = number not in self.passed
        self.passed.add(number)
        if is_first:
            self.begin_writes(number, is_late=False)
        for writing in self.writing:
            await asyncio.shield(writing)
        await world.alive()
        if not is_first:
            return
        self.mesh.note(f"{world.name} comes to statement {number} of the chore")
        self.begin_writes(number, is_late=True)
        if "approval" in "".join(self.chore.statements[number : number + 1]):
            self.users.request_signal("chore/chore", "approval", APPROVAL_S)
        if number == self.chore.outage_at:
            self.failing_calls = 2
        if fault := self.mesh.faults.pass_point(world, Place.STATEMENT):
            self.mesh.loop.call_later(0 if fault.reach is None else SETTLE_S, self.mesh.faults.strike, world, fault)
            await asyncio.sleep(2 * SETTLE_S)
            await world.alive()
        if number == self.chore.error_at:
            raise ValueError("the handler has failed")

    def begin_writes(self, point, *, is_late):
        for number, write in enumerate(self.chore.writes, start=len(FIRST_ITEMS)):
            if (write.point, write.is_late) == (point, is_late):
                self.writing.append(self.mesh.in_background(self.write(write.kind, [number], LATE_S * is_late)))

    async def write(self, kind, numbers, delay_s=0):
        await asyncio.sleep(delay_s)
        await self.users.run_task(kind, f"chore-{kind}{numbers[0]}", numbers)

    async def run(self):
        if self.chore:
            await self.write("add", FIRST_ITEMS)
            await self.users.run_task("chore", "chore")
