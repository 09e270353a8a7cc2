"""Whatever the agent declares, and whoever had its name before: a follower lives without a write of its own."""

import asyncio
from dataclasses import replace
from typing import Any

import pytest
from tests.simulation.followers import flocks
from tests.simulation.followers.flocks import Flock, run

from actonce.core.settings import LAN
from actonce.mesh import compaction
from actonce.model.agent import Agent
from actonce.model.quotas import Resource
from actonce.sim.feed import Feed
from actonce.sim.world import SimWorld

DAY_S = 5


@pytest.mark.parametrize("limits", [{"reclaim": "5m"}, {"cents": (500, "day")}], ids=lambda limits: next(iter(limits)))
def test_a_follower_has_no_rights_of_quotas_to_write_down(limits: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """Neither at its start, nor when the next day begins."""
    make_agent = flocks.make_agent

    def made(world: SimWorld, feed: Feed) -> Agent:
        agent = make_agent(world, feed)
        agent.quota("other", 10, **limits)
        return agent

    monkeypatch.setattr(flocks, "make_agent", made)
    monkeypatch.setattr(Resource, "period", lambda self, wall_s: int(wall_s // DAY_S))
    monkeypatch.setattr(Resource, "period_ends", lambda self, wall_s: (wall_s // DAY_S + 1) * DAY_S)

    async def scenario() -> None:
        flock = Flock(15, 1, members=("a",))
        await flock.form()
        await asyncio.sleep(2.5 * DAY_S)
        flock.ask()
        await flock.check()
        assert flock.engine("f000").ledger.next_clock == 0

    run(scenario)


def test_a_follower_with_the_name_of_a_former_member_leaves_that_log_to_the_members(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(compaction.Compactor, "pass_min", 20)

    async def scenario() -> None:
        flock = Flock(16, 0, settings=replace(LAN, forget_after_s=4.0))
        await flock.form()
        flock.ask(30)
        await flock.check()
        flock.kill("c")
        flock.wipe("c")
        flock.nodes["c"].follow = True
        engine = flock.start("c")
        await asyncio.sleep(10.0)
        assert engine.ledger.document.entry_count > 0
        assert engine.ledger.next_clock == 0
        assert flock.failures == []

    run(scenario)
