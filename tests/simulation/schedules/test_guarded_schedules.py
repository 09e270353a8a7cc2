"""Schedules with a guard: in a long partition one side has the slots, and the other does not speak for them."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest
from tests.runtime.harness import run
from tests.simulation.schedules.clockwork import Clockwork

from actonce.model.agent import Agent
from actonce.sim.feed import Feed
from actonce.sim.world import SimWorld

pytestmark = pytest.mark.slow

KIND = "cron:tick"


class Sides(Clockwork):
    """A slot every five seconds, a handler that takes three. Two replicas have a tie-breaker."""

    def __init__(self, names: str) -> None:
        super().__init__(1, names, "*/5 * * * * *", overlap="skip", work_s=3.0)
        self.is_pair = len(names) == 2
        self.roster = () if self.is_pair else tuple(names)

    def _agent(self, world: SimWorld, feed: Feed) -> Agent:
        agent = super()._agent(world, feed)
        if self.is_pair:
            agent.lock("etcd://simulated")
        agent.tasks[KIND] = replace(agent.tasks[KIND], guard="majority")
        return agent


@pytest.mark.parametrize("names", ["ab", "abc"])
def test_the_side_that_waits_ends_no_slot_of_the_side_that_acts(names: str) -> None:
    async def scenario() -> None:
        cluster = Sides(names)
        await cluster.form()
        for cut in range(5):
            await cluster.at(34.0 + 40 * cut)
            cluster.network.cut({names[cut % 2]}, set(names) - {names[cut % 2]})
            await asyncio.sleep(22.5)  # a slot began a second and a half ago
            cluster.network.heal()
        await cluster.at(240.0)
        await cluster.rest()
        begun = {str(event.facts[1]).removeprefix(f"{KIND}:") for event in cluster.history.of("begin")}
        assert sorted(cluster.slots()) == sorted(begun)
        assert set(cluster.slots().values()) == {1}
        assert len(begun) >= 40
        assert cluster.most_at_once == 1

    run(scenario)
