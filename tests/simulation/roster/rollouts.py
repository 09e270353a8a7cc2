"""Rollouts that replace every replica over slow links and destroy each old disk, while replicas crash."""

import asyncio
import random
from collections import Counter

from tests.agents import new_agent
from tests.simulation.roster.replacing import LIMIT, WINDOW_S, Fleet

from actonce.core.errors import raise_if_error
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.features.tokens.service import NewToken
from actonce.sim.cluster import simulate
from actonce.sim.feed import FeedSink
from actonce_crdt import parse_ref, unpack_value
from actonce_crdt.memory.state import place

SETTINGS = {
    "tick_s": 0.25,
    "heartbeat_s": 0.25,
    "contact_window_s": 2.0,
    "suspicion_s": 2.0,
    "grace_s": 1.0,
    "inline_bytes_max": 1024,
    "compact_after_entries": 24,
    "archive_after_s": 0.25,
}
"""Slow timers make a seed cheap. Tasks are archived early, so that rows refer to blobs too."""
VALUE_BYTES = 30_000
COPY_S_MAX = 300.0
RECLAIM_S_MAX = 150.0
"""Under the guard, a killed replica's permits return after the default lease, or two if it had announced a transfer."""


def large(what, number):
    return f"{what}{number:03}".ljust(VALUE_BYTES, ".")


class Studio(Fleet):
    """A fleet whose tasks leave data of every kind: payloads, steps, results, memory and texts."""

    def __init__(self, seed=1, *, guard="available", **settings):
        super().__init__(seed, guard=guard, **{**SETTINGS, **settings})
        self.rendered = 0
        self.tokens = []

    def _agent(self, world, feed):
        agent = new_agent("kevin", guard=self.guard)
        agent.sink("room", FeedSink(feed, world))
        agent.quota("llm", LIMIT, WINDOW_S)

        async def draft(number):
            return large("draft", number)

        @agent.task("render", guard=self.guard)
        async def render(ctx, payload):
            number = int(payload[len("scene") :][:3])
            await ctx.step("draft", draft, number)
            ctx.memory[f"frame/{number}"] = large("frame", number)
            ctx.memory.text("log").append(f"<{number}>")
            return large("film", number)

        @agent.task("write")
        async def write(ctx, length):
            ctx.memory.text("log").append("x" * length)

        return agent

    def render(self, at):
        self.rendered += 1
        self.submit(at, "render", large("scene", self.rendered), str(self.rendered))

    async def fill(self, count):
        """Render so many scenes, and create a token."""
        first = self.running()[0]
        for _ in range(count):
            self.render(first)
        token = NewToken(id="t1", digest=bytes(32), name="", scopes=["read"], issuer="test", expires_ms=0)
        self.engine(first).tokens.create(token, lambda _: self.tokens.append(token.id))
        await self.sure(lambda: self.tokens and len(self.acknowledged) == count and self.is_quiet())

    def is_quiet(self):
        engines = self.live()
        return not any(engine.claims.open or engine.copies.lacking() for engine in engines) and self.converged()

    async def until(self, condition, timeout_s):
        """Polls less often than a cluster does."""
        ends = self.loop.time() + timeout_s
        while not condition():
            if self.loop.time() >= ends:
                return False
            await asyncio.sleep(0.1)
        return True

    def restart(self, name):
        self.nodes[name].join = tuple(self.running()) or (name,)
        self.start(name)

    def copies(self, name):
        return Queries(self.engine(name)).status()["copies"]

    def losses(self):
        """What was acknowledged, and cannot be read from the disk of every running replica."""
        return [f"{name}: {loss}" for name in self.running() for loss in self._losses_at(name)]

    def _losses_at(self, name):
        engine = self.engine(name)

        def value_of(stored):
            ref = parse_ref(stored)
            packed = stored if ref is None else engine.world.blobs.read(ref.digest)
            return None if packed is None else unpack_value(packed)

        log = engine.texts.read("log").text
        for task in self.acknowledged:
            number = int(task.partition("/")[2])
            state = engine.ledger.task(task)
            if state.done is None:
                yield f"{task} has no outcome"
                continue
            frames = engine.memory.store.place_state(place("r", f"frame/{number}")).values(0)
            found = {
                "scene": [state.task.payload],
                "draft": [step.result for step in engine.ledger.view_of(task).steps_of(task)],
                "film": [state.done.result],
                "frame": [write.value for write in frames],
            }
            for what, stored in found.items():
                if set(map(value_of, stored)) != {large(what, number)}:
                    yield f"the {what} of {task} is lost"
            if f"<{number}>" not in log:
                yield f"the text edit of {task} is lost"
        yield from (f"token {token} is lost" for token in self.tokens if token not in engine.ledger.state.tokens)


class Rollout:
    """One seed. The operator follows the manual, or sends SIGTERM early and relies on the drain."""

    def __init__(self, seed):
        self.rng = rng = random.Random(f"rollout/{seed}")
        self.old = list("abc"[: rng.choice([1, 2, 3, 3])])
        self.is_hasty = rng.random() < 0.25
        self.starts_first = len(self.old) == 1 or self.is_hasty or rng.random() < 0.5
        drain_s = COPY_S_MAX if self.is_hasty else 30.0
        self.studio = Studio(seed, guard=rng.choice(["available", "majority"]), drain_s=drain_s)
        self.seen = Counter()

    async def run(self):
        """The violations of this seed."""
        studio = self.studio
        await studio.form(self.old)
        await studio.fill(self.rng.randint(2, 4))
        studio.network.bytes_per_s = self.rng.uniform(20_000, 60_000)
        studio.network.delay_s = (0.005, self.rng.uniform(0.01, 0.05))
        for old in self.old:
            await self._replace(old, f"{old}2")
        studio.network.bytes_per_s = float("inf")
        await studio.until(studio.is_quiet, 20.0)
        await studio.until(lambda: not studio.lacking_blobs(), 20.0)
        await studio.until(lambda: studio.permits() >= LIMIT, RECLAIM_S_MAX)
        permits = [] if studio.permits() == LIMIT else [f"{studio.permits()} of {LIMIT} permits are left"]
        return [*studio.failures, *studio.losses(), *permits]

    async def _replace(self, old, new):
        studio = self.studio
        studio.render(self.rng.choice(studio.running()))
        await asyncio.sleep(self.rng.uniform(0, 2))
        if not self.starts_first:
            await self._remove(old)
        studio.add(new)
        if self.is_hasty:
            await studio.sure(lambda: new in studio.engine(old).gossip.sessions)
            await studio.sure(lambda: studio.engine(new).membership.vouches, COPY_S_MAX)
        else:
            await self._disturb(new)
            await studio.sure(lambda: all(map(studio.is_ready, studio.running())), COPY_S_MAX)
        if self.starts_first:
            await self._remove(old)

    async def _remove(self, name):
        studio = self.studio
        if self.is_hasty or len(self.old) < 3 or self.rng.random() < 0.7:
            self.seen["left while a peer copied"] += not all(map(studio.is_ready, studio.running()))
            await studio.leave(name)
            return
        self.seen["killed and retired"] += 1
        studio.kill(name)
        await asyncio.sleep(1)
        replies = []
        Commands(studio.live()[0]).retire_replica(name, replies.append, stopped=True)
        await studio.sure(lambda: replies)
        raise_if_error(replies[0])

    async def _disturb(self, new):
        """Crashes and broken links, until the new replica is ready."""
        studio = self.studio
        for _ in range(self.rng.randint(0, 2)):
            if await studio.until(lambda: studio.is_ready(new), self.rng.uniform(0, 6)):
                return
            victim = self.rng.choice(studio.running())
            if self.rng.random() < 0.7:
                self.seen["crashes during a copy"] += 1
                studio.kill(victim)
                await asyncio.sleep(self.rng.uniform(0.1, 8))
                studio.restart(victim)
            else:
                self.seen["broken links"] += 1
                studio.network.drop(new, victim)


def run_rollout(seed):
    """The violations of a seed, and what happened in it."""

    async def scenario():
        rollout = Rollout(seed)
        violations = await rollout.run()
        rollout.seen["acknowledged tasks"] = len(rollout.studio.acknowledged)
        return violations, rollout.seen

    return simulate(scenario)
