"""Runs a program's trials as forks of one run, so that the part before each fault is simulated only once."""

import asyncio
import gc
import os
import pickle
import traceback

from tests.runtime.harness import run
from tests.simulation.search.trials import stop_other_tasks


def fork_with_asyncio():
    """As `os.fork`, after which the child's asyncio would have forgotten its loop, its tasks and the current task."""
    loop, tasks, current = asyncio.get_running_loop(), asyncio.all_tasks(), asyncio.current_task()
    for task in tasks:  # or the child would take them for registered, and could not add them again
        asyncio._unregister_task(task)
    child = os.fork()
    for task in tasks:
        asyncio._register_task(task)
    if child == 0:
        asyncio._set_running_loop(loop)
        if current is not None:
            asyncio._enter_task(loop, current)
    return child


class Forks:
    """Forks at each plan's point. The parent waits for the child's trial, and then goes on without faults."""

    def __init__(self, subject, plans):
        self.subject = subject
        self.plans = plans
        self.reports = {}
        self.pipe_to_parent = None

    def plan_at(self, point):
        for number, plan in self.plans.items():
            if plan.point != point:
                continue
            reader, writer = os.pipe()
            child = fork_with_asyncio()
            if child == 0:
                gc.disable()  # a collection would copy every page
                os.close(reader)
                self.pipe_to_parent = writer
                return plan
            os.close(writer)
            with open(reader, "rb") as pipe:
                self.reports[number] = pipe.read()
            os.waitpid(child, 0)
        return None

    async def play(self):
        try:
            self.report(await self.subject.play(self.plan_at))
        except Exception:
            traceback.print_exc()
            raise
        finally:
            if self.pipe_to_parent is not None:  # before the loop closes, since the parent shares its selector
                os._exit(0)
            await stop_other_tasks()

    def report(self, trial):
        if self.pipe_to_parent is None:
            assert trial.points == self.subject.without_faults.points, "the simulation is not deterministic"
            return
        with open(self.pipe_to_parent, "wb") as pipe:
            pickle.dump(trial, pipe)


def forked_trials(subject, plans):
    """Return the trial of each plan, by its number. The calling process must have no other threads."""
    forks = Forks(subject, plans)
    if plans:
        run(forks.play)
    broken = [number for number in plans if not forks.reports[number]]
    assert not broken, f"the search itself failed in trials {broken}"
    return {number: pickle.loads(forks.reports[number]) for number in plans}
