"""Runs a program on simulated replicas, with other tasks' writes and with faults, and collects what was seen."""

import asyncio
import contextvars
from collections import Counter
from dataclasses import dataclass, replace
from functools import partial

from tests.runtime.harness import Lab
from tests.simulation.history.search.mesh import EARLY_ARCHIVE, SETTINGS, read_memory
from tests.simulation.memory.search.agents import as_items, items_in, make_agent
from tests.simulation.memory.search.programs import READS

from actonce_crdt import unpack_value

JOB = "job/k"
FIRST_ITEMS = [0, 1, 2]
THINK_S = 0.2
APPROVAL_S = 0.8
SETTLE_S = 0.05


@dataclass(frozen=True)
class Write:
    point: int
    kind: str
    is_late: bool
    """Whether it comes during the statement after the point, which is then a wait."""


@dataclass(frozen=True)
class Plan:
    replicas: str
    archives_early: bool
    writes: tuple[Write, ...]
    faults: tuple[tuple[int, str], ...]
    """Each is a point, and what happens when the handler first comes there."""


@dataclass(frozen=True)
class Seen:
    outputs: Counter
    memory: Counter
    conflicts: Counter
    error: str | None
    runs: int


class Mesh(Lab):
    def __init__(self, program, plan):
        settings = EARLY_ARCHIVE if plan.archives_early else SETTINGS
        if all(fault != "unload" for _, fault in plan.faults):
            settings = replace(settings, unload_after_s=60)
        roster = tuple(plan.replicas) if program.guard == "majority" else ()
        super().__init__(self.agent_of, plan.replicas, settings, roster=roster)
        self.program = program
        self.plan = plan
        self.faults = dict(plan.faults)
        self.passed = set()
        self.background = []
        self.delivered = []
        self.tasks = set()
        self.failing_calls = 0
        self.runs = 0

    def start(self, name, *, new=False):
        engine = super().start(name, new=new)
        engine.ledger.changed.subscribe(lambda _: self.tasks.update(engine.ledger.state.tasks))
        return engine

    def agent_of(self, world, feed):
        async def think():
            await asyncio.sleep(THINK_S)
            await world.alive()
            if self.failing_calls:
                self.failing_calls -= 1
                raise ConnectionError("the model is down")

        async def deliver(value):
            await world.alive()
            self.delivered.append(value)

        return make_agent(self.program, point=partial(self.point, world), think=think, deliver=deliver)

    def in_background(self, work):
        self.background.append(self.loop.create_task(work, context=contextvars.Context()))
        return self.background[-1]

    async def point(self, world, number):
        await world.alive()
        self.runs += number == 0
        if number in self.passed:
            return
        self.passed.add(number)
        await asyncio.shield(self.in_background(self.disturb(world.name, number)))
        await world.alive()
        if self.faults.get(number) == "error":
            raise ValueError("the handler has failed")

    async def disturb(self, holder, point):
        for number, write in enumerate(self.plan.writes, start=len(FIRST_ITEMS)):
            if write.point == point:
                writing = self.in_background(self.write(write.kind, [number], THINK_S * write.is_late))
                if not write.is_late:
                    await writing
        if "approval" in "".join(self.program.statements[point : point + 1]):
            self.in_background(self.approve())
        match self.faults.get(point):
            case "outage":
                self.failing_calls = 2
            case "crash":
                await asyncio.sleep(SETTLE_S)
                self.restart(holder)
            case "takeover":
                await asyncio.sleep(SETTLE_S)
                self.kill(holder)

    async def write(self, kind, numbers, delay_s=0):
        await asyncio.sleep(delay_s)
        task = f"{kind}/{numbers[0]}"
        while not self.has_ended(task):
            self.submit(self.live()[-1].me.name, kind, numbers, str(numbers[0]))
            await self.until(partial(self.has_ended, task), 1)

    async def approve(self):
        while not await self.until(partial(self.has_ended, JOB), APPROVAL_S):
            self.signal(self.live()[0].me.name, JOB, "approval", True, key="yes")

    def has_ended(self, task):
        return all(engine.ledger.task(task).done is not None for engine in self.live())

    async def play(self):
        await self.form()
        if self.roster:
            await self.sure(lambda: all(engine.electorate.votes for engine in self.live()))
        await self.write("add", FIRST_ITEMS)
        self.submit("a", "job", None, "k")
        await self.sure(partial(self.has_ended, JOB))
        await asyncio.gather(*self.background)
        assert await self.quiet(), self.story()
        return self.seen()

    def seen(self):
        engine = self.live()[0]
        outcomes = {task: engine.ledger.task(task).done for task in self.tasks}
        results = [unpack_value(done.result) for done in outcomes.values() if done and done.ok]
        memory = read_memory(engine, READS)
        memory["counter"] = as_items(memory.get("counter", 0))
        values = [memory.pop(name, None) for name in READS]
        return Seen(
            outputs=Counter(items_in([self.delivered, results])),
            memory=Counter(items_in(values)),
            conflicts=Counter(items_in(memory)),
            error=None if outcomes[JOB].ok else str(unpack_value(outcomes[JOB].result)),
            runs=self.runs,
        )
