"""The archive in the simulator: the scenarios of `scenarios.py`, and mixed faults.

`test_archive_planted.py` removes the rules one by one and expects these scenarios to fail.
"""

from dataclasses import replace
from pathlib import Path

import pytest
from tests.simulation import planted
from tests.simulation.archive.archiving import Archiving, keys
from tests.simulation.archive.scenarios import SCENARIOS

from actonce.core.settings import EAGER_ARCHIVE
from actonce.mesh import archive_sync
from actonce.sim import batch
from actonce.sim.archive import SimArchive
from actonce.sim.archive_checkers import OutcomeWitness
from actonce.sim.cluster import simulate
from actonce.sim.plan import Mix
from actonce.sim.run import run_seed


@pytest.fixture(autouse=True)
def drift_is_noticed_soon(monkeypatch):
    monkeypatch.setattr(archive_sync, "DRIFT_S", 5.0)


@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.__name__)
def test_scenario(scenario):
    simulate(scenario)


def test_a_start_reads_no_finished_history(monkeypatch):
    async def scenario():
        mesh = Archiving("a")
        await mesh.meet()
        await mesh.archive("a", keys(100))
        mesh.kill("a")
        monkeypatch.setattr(OutcomeWitness, "watch", lambda self, engine: None)  # it looks every outcome up
        read = []
        for name in ("get", "by_state", "flagged", "changes"):
            query = getattr(SimArchive, name)
            monkeypatch.setattr(SimArchive, name, lambda *args, query=query, **kw: note(read, query(*args, **kw)))
        mesh.start("a")
        return len(read)

    def note(read, found):
        read += found if isinstance(found, list) else [found]
        return found

    assert simulate(scenario) < 20


@pytest.mark.seeds(quick=[1], soak=range(2, 9))
@pytest.mark.draws_modes
def test_mixed_faults(seed):
    mixed = planted.scenario(8.0, 30, (0.02, 0.3), mix=Mix(between_s=(0.3, 1.5)), settings=EAGER_ARCHIVE, cancels=0.1)
    assert run_seed(seed, mixed, planted.make_agent).violations == []


@pytest.mark.seeds(slow=[1], soak=range(2, 41))
def test_short_runs_with_frequent_faults(seed):
    target = f"{Path(__file__).with_name('archive_agent.py')}:agent"
    short, agent, _ = batch.scenario(batch.Order(target, seconds=2.5, tasks=6, eager_archive=True))
    dense = replace(short, mix=replace(short.mix, between_s=(0.2, 1.0)))
    assert run_seed(seed, dense, agent).violations == []
