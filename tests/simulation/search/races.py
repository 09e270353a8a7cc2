"""Draws, plays and judges *races*: a parent calls `ctx.cancel` at about the time when its child's handler ends."""

import asyncio
import random
from collections import defaultdict
from dataclasses import dataclass

from tests.simulation.search.evidence import Difference, state_of

RACES = 6


@dataclass(frozen=True)
class Race:
    key: str
    delay_s: float
    """How long the child works on after its parent has decided to cancel it."""
    fails: bool
    edits_text: bool
    """The outcomes that edit one text are proposed one after another, so each waits for the commits of the others."""


def draw_races(seed, commit_s):
    """Draw children that end within the few commits that a cancellation takes."""
    rng = random.Random(f"races/{seed}")
    edits_text = rng.random() < 0.5
    return tuple(
        Race(f"race{number}", rng.uniform(0, 2 * commit_s), fails=rng.random() < 0.2, edits_text=edits_text)
        for number in range(RACES)
    )


class RaceTasks:
    def __init__(self, mesh):
        self.mesh = mesh
        self.races = {race.key: race for race in mesh.program.races}
        self.begun = set()
        """The races whose child has begun."""
        self.cancelling = defaultdict(asyncio.Event)

    def declare(self, agent, world):
        mesh = self.mesh

        @agent.task("trip")
        async def trip(ctx, key):
            child = await ctx.spawn("booking", key)
            await mesh.wait(lambda: len(self.begun) == len(self.races))
            await world.alive()
            self.cancelling[key].set()
            return [child.id, await ctx.cancel(child)]

        @agent.task("booking", retries=0)
        async def booking(ctx, key):
            race = self.races[key]
            self.begun.add(key)
            await self.cancelling[key].wait()
            await asyncio.sleep(race.delay_s)
            await world.alive()
            mesh.note(f"{world.name} ends the child of {key}")
            if race.fails:
                raise ValueError("<full>")
            if race.edits_text:
                ctx.memory.text("bookings").append(key)
            return "booked"

    async def run(self):
        await asyncio.gather(*map(self.run_race, self.races))

    async def run_race(self, key):
        users = self.mesh.users
        await users.run_task("trip", key)
        ok, told = self.mesh.evidence.results[key][0]
        if ok:
            users.await_result(f"child of {key}", told[0])
            await users.until_told(f"child of {key}")


def check_races(program, evidence):
    """`ctx.cancel` returns the state in which the child ends."""
    for race in program.races:
        answers = [told[1] if ok else told for ok, told in evidence.results[race.key]]
        endings = [state_of(result) for result in evidence.results[f"child of {race.key}"]]
        if len(answers) != 1 or answers != endings:
            yield Difference("false answer", f"ctx.cancel told {race.key} {answers}, and its child is {endings}")
