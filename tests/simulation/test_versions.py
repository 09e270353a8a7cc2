"""Rolling upgrades in the simulator: the scenarios of `upgrading.py`, their planted bugs, and upgrades under faults."""

import asyncio
from dataclasses import replace

import pytest

from actonce.core.errors import JournalTooNew
from actonce.lab.sim.cluster import simulate
from actonce.lab.sim.run import Run, Scenario, run_seed

from .forgetting import NEAR, WORK
from .mesh import SETTLE_S, run
from .planted import make_agent
from .planted_versions import BUGS
from .upgrading import SCENARIOS, OldMesh


def named(function):
    return function.__name__


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in (2, 3))])
@pytest.mark.parametrize("scenario", SCENARIOS, ids=named)
def test_scenario(scenario, seed):
    run(scenario, seed)


@pytest.mark.slow
@pytest.mark.parametrize(("bug", "scenario"), BUGS, ids=named)
def test_a_planted_bug_is_caught(bug, scenario, monkeypatch):
    bug(monkeypatch)
    with pytest.raises((AssertionError, JournalTooNew)):
        run(scenario, 1)


def test_a_replica_stops_on_a_version_that_it_does_not_speak():
    async def scenario():
        mesh = OldMesh(1, "a")
        mesh.nodes["a"].version = 2
        await mesh.form()
        mesh.inject("a", "version", "version", 1, "later", 3)
        return mesh.failures

    assert run(scenario) == ["a: the mesh is at version 3, and this release reads up to 2: upgrade Actonce"]


class Upgrading(Run):
    """Begins at version 1. Each replica runs new code from its next start on, and is stopped if no fault does that."""

    async def _form(self):
        formed = await super()._form()
        for node in self.cluster.nodes.values():
            node.version = 2
        self._spawn(self._restart_the_rest())
        return formed

    async def _restart_the_rest(self):
        for name, node in self.cluster.nodes.items():
            await asyncio.sleep(self.scenario.seconds / 6)
            if node.engine.metadata.version == 1 and not node.world.dead:
                self.cluster.kill(name)
                self.cluster.start(name)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_an_upgrade_under_mixed_faults(seed):
    async def scenario():
        upgrading = Upgrading(seed, Scenario(seconds=20.0, work=WORK, version=1), make_agent, None)
        assert (await upgrading.outcome()).violations == []
        cluster = upgrading.cluster
        assert await cluster.until(lambda: {engine.ledger.mesh_version for engine in cluster.live()} == {2}, SETTLE_S)

    simulate(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_a_mesh_at_version_1_compacts_under_mixed_faults(seed):
    assert run_seed(seed, replace(NEAR, version=1), make_agent).violations == []
