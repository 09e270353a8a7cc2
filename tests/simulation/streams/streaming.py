"""Readers of streams in the simulator, a workload under random faults, and its checker."""

import asyncio
import random
from collections import Counter, defaultdict
from functools import partial

import anyio
from tests.agents import new_agent

from actonce import ActonceError, StreamLost
from actonce.features.streams.readers import Ended, Position
from actonce.sim.cluster import simulate
from actonce.sim.plan import Mix
from actonce.sim.run import Run, Scenario, Work
from actonce_crdt import unpack_value

SCENARIO = Scenario(
    replicas=(2, 4),
    seconds=8.0,
    tasks=12,
    mix=Mix(between_s=(0.2, 1.2), down_s=(0.0, 2.0), pause_s=(0.05, 3.0), partition_s=(0.5, 4.0)).without(
        "Burst",
        "Skew",  # a wrong clock can put a retry off for a minute
    ),
    work=(Work("talk", lambda number: number),),
)


class Reader:
    """Reads a stream to its end. If its replica dies, it resumes on the next of `names`.

    Unless it pauses, it takes two of every three pushes.
    """

    def __init__(self, cluster, task, names, *, pause_s=0.0, allow_gaps=False):
        self.cluster = cluster
        self.task = task
        self.names = list(names)
        self.pause_s = pause_s
        self.allow_gaps = allow_gaps
        self.position = Position()
        self.held = []
        self.discarded = []
        """What it held at each reset."""
        self.resets = []
        self.offers = 0
        self.end = None
        self.outcome = None
        """The task's outcome on the replica that ended the stream."""
        self.job = cluster.loop.create_task(self._read_all())

    async def _read_all(self):
        while self.end is None:
            node = self.cluster.nodes[self.names[0]]
            engine = node.engine
            reading = await self._read(node.world, engine)
            if reading is None:
                self.names.append(self.names.pop(0))
                self.position = Position(self.position.generation, self.position.offset)  # as from Last-Event-ID
                await asyncio.sleep(0.05)
            elif isinstance(reading, Ended | ActonceError):
                self.outcome = engine.ledger.task(self.task).done
                self.end = reading
            else:
                if reading.reset is not None:
                    self.resets.append(reading.reset)
                    self.discarded.append(self.held)
                    self.held = []
                self.held += map(unpack_value, reading.events)
                self.position = reading.position
                await asyncio.sleep(self.pause_s)

    def _push(self, batch):
        self.offers += 1
        if self.pause_s or self.offers % 3 == 0:
            return False
        self.held += map(unpack_value, batch.events)
        self.position = batch.position
        return True

    async def _read(self, world, engine):
        if world is None or world.dead:
            return None
        answer = self.cluster.loop.create_future()

        def died():
            if not answer.done():
                answer.set_result(None)

        world.on_kill.append(died)
        read = partial(engine.stream_readers.read, push=self._push)
        world.guard(partial(read, self.task, self.position, answer.set_result, allow_gaps=self.allow_gaps))
        try:
            return await answer
        finally:
            world.on_kill.remove(died)


class StreamRun(Run):
    """One seed: each task emits before, inside and after a step, may fail once, and has two readers."""

    def __init__(self, seed):
        self.dice = random.Random(f"{seed}/streams")
        self.emitted = defaultdict(list)
        """By run: the events outside and inside its step, as the handler emitted them."""
        self.step_of = {}
        """By run: the run whose step result it used."""
        self.worlds = {}
        self.readers = []
        super().__init__(seed, SCENARIO, self._agent, None)

    def _agent(self, world, feed):
        agent = new_agent("kevin")

        @agent.task("talk", retries=5)
        async def talk(ctx, number):
            run = f"{ctx.task} {len(self.worlds)}"
            self.worlds[run] = world

            async def say(part, count):
                for index in range(count):
                    await world.alive()
                    self.emitted[run].append([run, part, index])
                    ctx.emit([run, part, index])
                    await anyio.sleep(self.dice.uniform(0.0, 0.2))
                return run

            await say("before", 2)
            with ctx.may_differ():  # `say` has captured the name of this run
                self.step_of[run] = await ctx.step("model", say, "step", 5)
            await say("after", 3)
            if number % 3 == 0 and ctx.attempt == 1:
                raise ValueError("try again")
            return run

        return agent

    def _submit(self, copies):
        task = f"talk/m{self.numbers}"
        super()._submit(copies)
        for delay_s in (0.0, self.dice.uniform(0.0, 2.0)):
            self.cluster.loop.call_later(delay_s, self._attach, task)

    def _attach(self, task):
        names = self.dice.sample(self.names, len(self.names))
        self.readers.append(Reader(self.cluster, task, names, pause_s=self.dice.choice((0.0, 0.0, 0.4))))

    def generations(self, run):
        """What a reader may get for a run. A replayed step has the events of its one execution, or none."""
        own = self.emitted[run]
        ran_step = self.step_of.get(run, run)
        if ran_step == run:
            return [own]
        step = [event for event in self.emitted[ran_step] if event[1] == "step"]
        return [own, [*own[:2], *step, *own[2:]]]

    def check(self, reader):
        for held in filter(None, [*reader.discarded, reader.held]):
            if not any(held == whole[: len(held)] for whole in self.generations(held[0][0])):
                yield f"{reader.task}: a reader held what is no prefix of one generation: {held}"
        if reader.end is None:
            yield f"{reader.task}: a reader never got to the end"
        elif isinstance(reader.end, Ended | StreamLost) and reader.outcome.ok:
            run = unpack_value(reader.outcome.result)
            if isinstance(reader.end, Ended) and reader.held not in self.generations(run):
                yield f"{reader.task}: a reader ended without the whole generation of {run}: {reader.held}"
            if isinstance(reader.end, StreamLost) and not self.worlds[run].dead:
                yield f"{reader.task}: a stream was lost though its process lives: {reader.end}"

    async def violations(self):
        outcome = await self.outcome()
        await asyncio.sleep(2.0)  # the last readers attach
        await self.cluster.until(lambda: all(reader.end is not None for reader in self.readers), 30.0)
        counts = Counter(type(reader.end).__name__ for reader in self.readers)
        counts["resets"] = sum(len(reader.resets) for reader in self.readers)
        return [*outcome.violations, *(text for reader in self.readers for text in self.check(reader))], counts


def run_streams(seed):
    """The violations of one seed, and how its readers ended."""

    async def run():
        return await StreamRun(seed).violations()

    return simulate(run)
