"""An agent that asks for approvals and sleeps, and a mesh that runs it."""

import asyncio
from collections import Counter
from dataclasses import replace

from tests.agents import new_agent
from tests.runtime.harness import Lab, broken

from actonce import WaitTimeout
from actonce.core.settings import EAGER_ARCHIVE, LAN
from actonce.sim.feed import FeedSink
from actonce.sim.run import Scenario, Work
from actonce_crdt import parse_ref, unpack_value

DAY_S = 86_400.0
QUICK = replace(LAN, unload_after_s=0.5)
ARCHIVING = replace(EAGER_ARCHIVE, unload_after_s=0.5)
FORGETFUL = replace(ARCHIVING, retention_s=1.0, forget_after_s=2.0)


def agent_maker(declare=None, *, guard=None, can_lookup=True):
    """`declare(agent)` adds further handlers."""

    def make(world, feed):
        agent = new_agent("desk", guard=guard)
        agent.sink("room", FeedSink(feed, world, can_lookup=can_lookup))
        if guard == "fenced":
            agent.lock("etcd://simulated")

        @agent.task("approve", guard=guard)
        async def approve(ctx, terms):
            await ctx.post("room", "may I?")
            try:
                answer = await ctx.wait_for("approval", timeout="2d", returns=object)
            except WaitTimeout:
                answer = "nobody"
            await ctx.post("room", answer)
            return answer

        @agent.task("sync-approve", guard=guard)
        def sync_approve(ctx, terms):
            ctx.post("room", "may I?")
            try:
                answer = ctx.wait_for("approval", timeout="2d", returns=object)
            except WaitTimeout:
                answer = "nobody"
            ctx.post("room", answer)
            return answer

        @agent.task("twice", guard=guard)
        async def twice(ctx, work_s):
            first = await ctx.wait_for("answer")
            await ctx.step("work", asyncio.sleep, work_s)
            await ctx.post("room", "again?")
            return [first, await ctx.wait_for("answer")]

        @agent.task("nap", guard=guard)
        async def nap(ctx, duration):
            await ctx.sleep(duration)
            return "rested"

        if declare is not None:
            declare(agent)
        return agent

    return make


class Desk(Lab):
    wait_s = 30.0

    def __init__(self, declare=None, *, names="abc", settings=QUICK, guard=None, can_lookup=True, **options):
        maker = agent_maker(declare, guard=guard, can_lookup=can_lookup)
        super().__init__(maker, names, settings, roster=tuple(names) if guard == "majority" else (), **options)

    async def form(self, names=None):
        self.launch(names)
        await self.settle()
        await self.seat_voters()
        return self

    async def settle(self):
        def is_whole(engine):
            return len(engine.membership.view.members) == len(self.live()) and engine.world.now() < engine.gate.until

        await self.sure(lambda: all(map(is_whole, self.live())))

    async def restart_all(self):
        await asyncio.sleep(0.1)
        for name in self.nodes:
            self.kill(name)
        for name in self.nodes:
            self.start(name)
        await self.settle()

    def put(self, kind, payload=None, key="k"):
        self.submit(self.live()[0].me.name, kind, payload, key)
        return f"{kind}/{key}"

    async def waiting(self, task):
        await self.sure(lambda: all(engine.ledger.task(task).current_wait for engine in self.live()))

    async def asleep(self, *tasks):
        def is_asleep(engine):
            sleepers = engine.claims.sleepers
            return all(
                sleepers.is_asleep(task, engine.ledger.task(task)) and not engine.executor.has(task) for task in tasks
            )

        await self.sure(lambda: all(map(is_asleep, self.live())))

    async def send(self, task, value, *, key=None, at="a", name=None):
        name = name or ("answer" if task.startswith("twice/") else "approval")
        replies = self.signal(at, task, name, value, key=key)
        await self.sure(lambda: replies)
        return replies[0]

    async def outcome(self, task):
        await self.sure(lambda: all(engine.ledger.task(task).done for engine in self.live()))
        engine = self.live()[0]
        stored = engine.ledger.task(task).done.result
        ref = parse_ref(stored)
        return unpack_value(stored if ref is None else engine.world.blobs.read(ref.digest))

    def bodies(self):
        return [post.body for post in self.feed.posts]

    def starts(self):
        return Counter(event.facts[1] for event in self.history.of("begin"))

    async def check(self):
        await self.sure(self.converged)
        assert broken(self) == []


async def compact(lab):
    for engine in lab.live():
        name = engine.me.name
        engine.compactor._pass = engine.compactor._begin_pass(name, engine.ledger.document.count(name), 0.0)
    await asyncio.sleep(1.0)


def are_dormant(lab, *tasks):
    return all(task in engine.ledger.dormant for engine in lab.live() for task in tasks)


async def put_to_disk(lab, *tasks):
    await asyncio.sleep(1.5)
    await compact(lab)
    await lab.sure(lambda: are_dormant(lab, *tasks))


MIXED = Scenario(
    seconds=20.0,
    tasks=12,
    settings=replace(ARCHIVING, unload_after_s=3.0),
    work=(
        Work("approve", lambda number: None),
        Work("sync-approve", lambda number: None),
        Work("twice", lambda number: 0.2),
        Work("nap", lambda number: 1.0 if number % 8 == 3 else "2h"),
    ),
    signals={"appr*": "yes", "answer": "yes"},
)
