"""The scan of the occurrences that a long absence has missed leaves the engine time for its heartbeats."""

from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.core.slices import SLICE_S
from actonce.features.schedules.scheduler import SCAN_MAX

MONTH_S = 30 * 86_400


def scanned_in_one_turn(monkeypatch, *, cost_s):
    """Return how many missed occurrences one turn scans, if each takes this long."""
    agent = new_agent("clock")

    @agent.every("2s", missed="skip")
    async def tick(ctx, occurrence):
        pass

    async def scenario():
        lab = Lab(agent, "a")
        await lab.form()
        await lab.lapse(5)
        engine = lab.engine("a")
        (progress,) = engine.scheduler._all
        now, wall, before = engine.world.now, engine.world.wall, progress.scanned
        with monkeypatch.context() as patch:
            patch.setattr(engine.world, "wall", lambda: wall() + MONTH_S)
            patch.setattr(engine.world, "now", lambda: now() + (progress.scanned - before) * cost_s)
            engine.scheduler.scan()
        return progress.scanned - before

    return run(scenario)


def test_a_turn_scans_many_occurrences_on_a_fast_core(monkeypatch):
    assert scanned_in_one_turn(monkeypatch, cost_s=0) == SCAN_MAX


def test_the_scan_ends_early_on_a_starved_core(monkeypatch):
    assert scanned_in_one_turn(monkeypatch, cost_s=SLICE_S / 4.5) == 5
