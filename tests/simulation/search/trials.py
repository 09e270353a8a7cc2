"""Runs the trials of a program in this process, and judges them."""

import asyncio
import copy
from dataclasses import dataclass, replace
from functools import cache, cached_property
from itertools import groupby, islice
from unittest.mock import patch

from tests.agents import races_allowed
from tests.runtime.harness import run
from tests.simulation.search import items
from tests.simulation.search.carts import draw_cart, judge_cart
from tests.simulation.search.evidence import Difference, Evidence
from tests.simulation.search.incidents import draw_incidents, judge_incidents
from tests.simulation.search.known import KNOWN
from tests.simulation.search.mesh import Mesh
from tests.simulation.search.oracle import judge_history
from tests.simulation.search.pagers import draw_pager, judge_pager
from tests.simulation.search.plans import Plan, Point, every_plan, sample_plans, without_cuts
from tests.simulation.search.programs import Generator, Program
from tests.simulation.search.promises import broken_promises, compare_replicas, repeated_actions
from tests.simulation.search.races import draw_races
from tests.simulation.search.services import ASSUMED_LAG_S
from tests.simulation.search.setups import draw_setup, make_quirky, make_uneven, with_slow_disks, with_tie_breaker
from tests.simulation.search.wallets import draw_wallet, judge_wallet

from actonce.core import sink
from actonce.features.effects import pauses
from actonce.sim.run import quiet_handlers

TRIALS = 10
PLANS_MAX = 1_000
POLL_S = 0.2
"""The shortest pause for a doubt. It is scaled down like the times of `mesh.SETTINGS`."""


@dataclass(frozen=True)
class Trial:
    plan: Plan | None
    evidence: Evidence
    breakdowns: list[Difference]
    """Work that has not ended, and errors of an engine."""
    points: list[Point]
    """The points up to the first fault."""
    log: list[str]
    faults: int
    takeovers: int
    """The most times that one turn went on in another process."""
    faults_while_deferring: int = 0


class Subject:
    """A program with its setup."""

    def __init__(self, program, setup, seed=1):
        self.program = program
        self.setup = setup
        self.seed = seed
        self.calm_items = cache(self.count_calm_items)

    @classmethod
    def draw(
        cls,
        seed,
        *,
        members=None,
        uneven=False,
        cart=False,
        wallet=False,
        pager=False,
        quirks=False,
        slow_disks=False,
        incidents=False,
        pair=False,
    ):
        program = Program(cart=draw_cart(seed)) if cart else Generator(seed).program()
        if incidents:
            program = Program(incidents=draw_incidents(seed))
        if wallet:
            program = Program(wallet=draw_wallet(seed))
        if pager:
            program = Program(pager=draw_pager(seed))
        setup = with_tie_breaker(draw_setup(seed, members="ab"), seed) if pair else draw_setup(seed, members=members)
        if quirks:
            setup = make_quirky(setup, seed)
        if slow_disks:
            setup = with_slow_disks(setup, seed)
            program = (
                program if cart or incidents else replace(program, races=draw_races(seed, max(setup.commit_s.values())))
            )
        return cls(program, make_uneven(setup, seed) if uneven else setup, seed)

    @cached_property
    def without_faults(self):
        return self.run(None)

    def plans(self, count):
        """Return a sample of plans by their trial's number, or with None, plans for every point."""
        given = (self.seed, self.without_faults.points, len(self.setup.members))
        plans = every_plan(*given) if count is None else sample_plans(*given, count)
        return dict(enumerate(map(without_cuts, plans) if self.setup.deployed_guard else plans, 1))

    def trial(self, plan):
        trial = self.run(plan)
        assert trial.points == self.without_faults.points[: plan.point + 1], "the simulation is not deterministic"
        return trial

    def trials(self, count):
        """Yield the trial without faults, and then `count` others."""
        yield self.without_faults
        yield from map(self.trial, self.plans(count).values())

    def trials_where(self, is_wanted, count):
        """Yield the first `count` trials for whose plan and point `is_wanted` holds. That spares a test the others."""
        points = self.without_faults.points
        plans = (plan for plan in self.plans(PLANS_MAX).values() if is_wanted(plan, points[plan.point]))
        return map(self.trial, islice(plans, count))

    def run(self, plan):
        with quiet_handlers():
            return run(self.play_and_stop, lambda point: plan if plan and plan.point == point else None)

    async def play_and_stop(self, plan_at):
        try:
            return await self.play(plan_at)
        finally:
            await stop_other_tasks()

    async def play(self, plan_at):
        mesh = Mesh(self.seed, self.program, self.setup, plan_at)
        with (
            patch.object(pauses, "POLL_S_MIN", POLL_S),
            patch.object(sink, "ASSUMED_LOOKUP_LAG_S", ASSUMED_LAG_S),
            races_allowed(),  # generated turns and chores pop and overwrite shared memory on purpose
        ):
            has_finished = await mesh.play()
        breakdowns = [Difference("engine failed", text) for text in mesh.failures]
        if not has_finished:
            open_tasks = {engine.me.name: engine.ledger.tasks.open() for engine in mesh.live()}
            breakdowns.append(Difference("unfinished", f"open: {open_tasks}, converged: {mesh.converged()}"))
            mesh.note(mesh.story())
        return Trial(
            plan=mesh.faults.plan,
            evidence=copy.deepcopy(mesh.evidence),
            breakdowns=breakdowns,
            points=mesh.faults.points,
            log=list(mesh.log),
            faults=mesh.faults.strikes,
            faults_while_deferring=mesh.faults.strikes_while_deferring,
            takeovers=max((len(list(groupby(holders))) - 1 for holders in mesh.holders.values()), default=0),
        )

    def count_calm_items(self, chore):
        """Run a chore alone, with nothing that would make it run again."""
        program = Program(chore=replace(chore, error_at=None, outage_at=None))
        alone = replace(self.setup, members="a", lagging="", changes_roster=False, is_flaky=False, unloads=False)
        calm = Subject(program, replace(alone, commit_s={}, store_outage=None)).without_faults
        assert not calm.breakdowns, calm.breakdowns
        assert calm.evidence.results["chore"][0][0], calm.log
        return items.count_items(calm.evidence)

    def chore_verdict(self, trial):
        if self.program.chore is None or trial.breakdowns or self.setup.deployed_guard:
            return None
        return items.judge_chore(self.program.chore, trial.evidence, self.calm_items)

    def findings(self, trial):
        """Return all that is wrong with a trial."""
        if trial.breakdowns:
            return trial.breakdowns
        if self.setup.deployed_guard:
            return [*repeated_actions(trial.evidence), *compare_replicas(trial.evidence)]
        if self.program.incidents:
            return list(judge_incidents(self.program.incidents, trial.evidence))
        if self.program.cart:
            return list(judge_cart(trial.evidence))
        if self.program.pager:
            return list(judge_pager(self.program.pager, trial.evidence))
        if self.program.wallet:
            is_certain = not (trial.evidence.victims or self.setup.is_flaky or self.program.wallet.deploys)
            return list(judge_wallet(self.program.wallet, trial.evidence, is_certain=is_certain))
        found = judge_history(self.program, self.setup, trial.evidence) + broken_promises(self.program, trial.evidence)
        verdict = self.chore_verdict(trial)
        return [*found, verdict] if verdict and verdict.kind in items.WRONG else found


async def stop_other_tasks():
    """Cancel the remaining tasks until they end. A cancelled action waits for its engine, which may be dead."""
    while tasks := asyncio.all_tasks() - {asyncio.current_task()}:
        for task in tasks:
            task.cancel()
        await asyncio.sleep(0)


def new_among(findings):
    return [finding for finding in findings if finding.kind not in KNOWN]


def describe(seed, number, findings):
    kinds = ", ".join(dict.fromkeys(finding.kind for finding in findings))
    return f"program {seed}, trial {number}: {kinds}: {findings[0].text}"


def search(seed, count=TRIALS, **options):
    """Run a program without faults and in `count` trials, and describe each with a new finding. See `Subject.draw`."""
    subject = Subject.draw(seed, **options)
    findings = (new_among(subject.findings(trial)) for trial in subject.trials(count))
    return [describe(seed, number, new) for number, new in enumerate(findings) if new]
