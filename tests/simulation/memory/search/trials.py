"""Draws a trial's writes and faults, and compares its run with the calm run that has the same writes."""

import random
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import product

from tests.runtime.harness import run
from tests.simulation.memory.search.mesh import Mesh, Plan, Seen, Write
from tests.simulation.memory.search.programs import WAITS, Program, generate

FAULTS = ("crash", "error", "outage", "unload", "takeover", "crash")
"""The first fault of each trial of a program."""
WRONG = ("lost", "doubled")


@dataclass(frozen=True)
class Trial:
    program: Program
    plan: Plan
    calm: Seen
    rerun: Seen

    @property
    def lost(self):
        return sorted(kept(self.calm) - kept(self.rerun))

    @property
    def doubled(self):
        calm, rerun = (seen.outputs + seen.memory for seen in (self.calm, self.rerun))
        return sorted(item for item, count in rerun.items() if count > max(calm[item], 1))

    @cached_property
    def verdict(self):
        """Return "right", one of `WRONG`, or one of three outcomes that pass.

        "stopped": the task has failed and written nothing.
        "racy": a calm run does the same if a write comes a little earlier, with no operation in between.
        "read anew": the newer value of a register or a field was handled, and has also stayed.
        """
        if self.rerun.error is not None:
            return "stopped"
        if not self.lost and not self.doubled:
            return "right"
        for plan in with_earlier_writes(self.program, self.plan):
            other = replace(self, calm=run(play, self.program, plan))
            if not other.lost and not other.doubled:
                return "racy"
        if self.lost:
            return "lost"
        return "read anew" if all(item.startswith(("register", "map")) for item in self.doubled) else "doubled"

    def __str__(self):
        return f"{self.verdict}: {self.rerun.error or self.lost or self.doubled}"


def kept(seen):
    return {*seen.outputs, *seen.memory, *seen.conflicts}


def with_earlier_writes(program, plan):
    """Yield calm plans whose writes come earlier, but after the same operations. No record tells them apart."""

    def moves(write):
        yield write
        for point in reversed(range(write.point)):
            if write.is_late or "await" in program.statements[point]:
                return
            yield replace(write, point=point)

    for writes in product(*map(moves, plan.writes)):
        if writes != plan.writes:
            yield replace(plan, writes=writes, faults=())


def draw_plan(program, seed, number):
    rng = random.Random(f"plan/{seed}/{number}")
    last = len(program.statements)
    wait = next(point for point, line in enumerate(program.statements) if line in WAITS)
    fault = FAULTS[number % len(FAULTS)]
    steps = [point for point, line in enumerate(program.statements) if "model" in line] or [last]
    at = {"unload": wait, "outage": steps[-1]}.get(fault, rng.choice([last, rng.randint(1, last)]))
    faults = {at: fault}
    if rng.random() < 0.3:
        faults.setdefault(rng.randint(1, last), rng.choice(["crash", "error", "unload"]))
    points = [rng.choice([at, rng.randint(0, at)]), *rng.sample(range(last + 1), rng.randrange(2))]
    may_be_late = faults.get(wait, "unload") == "unload"
    writes = [
        Write(point, rng.choice(["add", "add", "swap"]), is_late=point == wait and may_be_late)
        for point in sorted(set(points))
    ]
    return Plan("abc" if fault == "takeover" else "a", rng.random() < 0.3, tuple(writes), tuple(faults.items()))


async def play(program, plan):
    return await Mesh(program, plan).play()


def compare(program, plan):
    calm = run(play, program, replace(plan, faults=()))
    assert (calm.error, calm.runs) == (None, 1), f"the calm run was not calm: {calm}\n{program.source}"
    return Trial(program, plan, calm, run(play, program, plan))


def trial(seed, number):
    program = generate(seed)
    return compare(program, draw_plan(program, seed, number))
