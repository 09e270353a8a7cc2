"""Runs the trials of a program in this process, and has the oracle judge them."""

import asyncio
import random
from dataclasses import dataclass
from functools import cached_property
from itertools import groupby
from unittest.mock import patch

from tests.runtime.harness import run
from tests.simulation.history.search.doubt_programs import DoubtGenerator
from tests.simulation.history.search.mesh import Mesh
from tests.simulation.history.search.oracle import Difference, judge
from tests.simulation.history.search.plans import Plan, Point, every_plan, sample_plans
from tests.simulation.history.search.programs import Generator

from actonce.features.effects import pauses
from actonce.lab.sim.run import quiet_handlers

TRIALS = 17
POLL_S = 0.2
"""The shortest pause for a doubt. It is scaled down like the times of `mesh.SETTINGS`."""


@dataclass(frozen=True)
class Setup:
    voters: int
    archives_early: bool
    loses_answers: bool


@dataclass(frozen=True)
class Trial:
    plan: Plan | None
    differences: list[Difference]
    points: list[Point]
    """The points up to the first fault."""
    log: list[str]
    faults: int
    takeovers: int
    """The most times that one turn went on in another process."""


class Subject:
    """The program and the mesh of one seed."""

    def __init__(self, seed, *, voters=None, loses_answers=False, on_doubt=None):
        rng = random.Random(f"setup/{seed}")
        self.seed = seed
        self.program = (DoubtGenerator(seed, on_doubt) if on_doubt else Generator(seed)).program()
        self.setup = Setup(
            archives_early=rng.random() < 0.3, voters=voters or rng.choice((3, 3, 3, 5)), loses_answers=loses_answers
        )

    @cached_property
    def without_faults(self):
        return self.run(lambda point: None)

    def plans(self, count):
        """Return a sample of plans by their trial's number, or with None, plans for every point."""
        given = (self.seed, self.without_faults.points, self.setup.voters)
        return dict(enumerate(every_plan(*given) if count is None else sample_plans(*given, count), 1))

    def trial(self, plan):
        trial = self.run({plan.point: plan}.get)
        assert trial.points == self.without_faults.points[: plan.point + 1], "the simulation is not deterministic"
        return trial

    def trials(self, plans):
        return {number: self.trial(plan) for number, plan in plans.items()}

    def run(self, plan_at):
        with quiet_handlers():
            return run(self.play_and_stop, plan_at)

    async def play_and_stop(self, plan_at):
        """Cancel the remaining tasks until they end. A cancelled action waits for its engine, which may be dead."""
        try:
            return await self.play(plan_at)
        finally:
            while self.program.on_doubt and (tasks := asyncio.all_tasks() - {asyncio.current_task()}):
                for task in tasks:
                    task.cancel()
                await asyncio.sleep(0)

    async def play(self, plan_at):
        mesh = Mesh(self.seed, self.program, self.setup, plan_at)
        with patch.object(pauses, "POLL_S_MIN", POLL_S):
            has_finished = await mesh.play()
        if has_finished:
            differences = judge(self.program, mesh.evidence)
        else:
            open_tasks = {engine.me.name: engine.ledger.tasks.open() for engine in mesh.live()}
            differences = [Difference("unfinished", f"open: {open_tasks}, converged: {mesh.converged()}")]
            mesh.note(mesh.story())
        return Trial(
            plan=mesh.faults.plan,
            differences=[*(Difference("engine failed", text) for text in mesh.failures), *differences],
            points=mesh.faults.points,
            log=list(mesh.log),
            faults=mesh.faults.strikes,
            takeovers=max((len(list(groupby(holders))) - 1 for holders in mesh.holders.values()), default=0),
        )


def describe(seed, number, trial):
    kinds = ", ".join(dict.fromkeys(difference.kind for difference in trial.differences))
    return f"program {seed}, trial {number}: {kinds}: {trial.differences[0].text}"


def search(seed, count=TRIALS, **options):
    """Run a program without faults and in `count` trials, and describe each wrong history. See `Subject`'s options."""
    subject = Subject(seed, **options)
    trials = {0: subject.without_faults} | subject.trials(subject.plans(count))
    return [describe(seed, number, trial) for number, trial in trials.items() if trial.differences]
