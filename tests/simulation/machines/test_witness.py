"""A witness that has only the agent's name votes, reclaims permits and keeps data as the members do."""

from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.roster.replacing import LIMIT, Fleet

from actonce.cli.show import status_lines
from actonce.core.settings import LAN
from actonce.engine.witness import Witness
from actonce.facade.queries import Queries
from actonce.storage.retention import Retention

DAY_S = 86_400


class WithWitness(Fleet):
    wait_s = 20.0

    def start(self, name, *, new=False):
        self.nodes[name].witness = name == "w"
        self._make_agent = (lambda world, feed: new_agent("kevin", guard="available")) if name == "w" else self._agent
        return super().start(name, new=new)

    def failover(self, name):
        return [line for line in status_lines(Queries(self.engine(name)).status()) if line.startswith("failover ")]


async def lose_a_machine(names="abw"):
    fleet = await WithWitness().form(names)
    await fleet.sure(lambda: fleet.permits("a") == fleet.permits("b") == LIMIT // 2)
    for name in names:
        assert fleet.failover(name) == ["failover the mesh can lose any one replica now"]
        assert fleet.warnings(name) == []
    fleet.kill("a")
    fleet.pay("b")
    await fleet.paid_once()
    await fleet.until(lambda: fleet.permits("b") == LIMIT, 15)
    assert fleet.failover("b") == fleet.failover("w") == ["failover the mesh cannot lose b or w now"]
    assert fleet.violations() == []
    return fleet.permits("b")


@pytest.mark.parametrize("names", ["abw", "wab"], ids=["it joins", "it founds"])
def test_a_survivor_and_the_witness_go_on_with_all_permits(names):
    assert run(lose_a_machine, names) == LIMIT


def test_a_witness_that_learns_nothing_is_caught(bug_patch):
    bug_patch.setattr(Witness, "heard", lambda *arguments: None)
    assert run(lose_a_machine) < LIMIT


def test_it_votes_on_a_kind_that_a_deploy_has_guarded():
    async def scenario():
        fleet = await WithWitness(guard="available").form("abw")
        fleet.pay("a")
        await fleet.paid_once()
        assert not fleet.state("pay/m1").grants
        fleet.guard = "majority"
        for name in "ab":
            await fleet.leave(name)
        fleet.start("a")
        await fleet.sure(lambda: fleet.is_ready("a"))
        fleet.pay("a")
        await fleet.paid_once()

    run(scenario)


async def runs_after_a_month():
    """Run two keys, lose the member's disk after a month, and submit both keys again."""
    runs = []
    agent = new_agent("kevin")

    async def handle(ctx, name):
        runs.append(name)

    agent.task("lasting", retention="forever")(handle)
    agent.task("brief", retention="1h")(handle)
    lab = Lab(agent, "aw", replace(LAN, forget_after_s=4.0))
    lab.start("a", new=True)
    lab.nodes["w"].witness = True
    lab._make_agent = lambda world, feed: new_agent("kevin", guard="available")
    lab.start("w")
    await lab.sure(lambda: lab.all_see(2))
    for kind in agent.tasks:
        await lab.outcome(kind, kind)
    lab.skip_time(30 * DAY_S)
    await lab.lapse(20)
    lab.kill("a")
    lab.wipe("a")
    lab.restart("w")
    await lab.lapse(LAN.start_alone_after_s + 5)
    lab._make_agent = lambda world, feed: agent
    lab.start("a")
    await lab.sure(lambda: lab.all_see(2))
    for kind in agent.tasks:
        await lab.outcome(kind, kind)
    return runs


@pytest.mark.modes(guard="available")
def test_it_keeps_each_task_as_long_as_the_members_do():
    assert run(runs_after_a_month) == ["lasting", "brief", "brief"]


@pytest.mark.modes(guard="available")
def test_a_witness_with_the_default_retention_is_caught(bug_patch):
    bug_patch.setattr(Retention, "adopt", lambda *arguments, **options: None)
    assert run(runs_after_a_month).count("lasting") == 2
