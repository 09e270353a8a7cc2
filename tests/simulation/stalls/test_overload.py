"""A replica whose engine gets too few turns says so, and nobody who can know that blames the network."""

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.facade.queries import Queries
from actonce.facade.status.reporting import degraded
from actonce.mesh import suspicion
from actonce.tasks.replication.minority import CutOff

OVERLOADED = "replica b is overloaded"


async def formed():
    agent = new_agent("kevin", guard="majority")

    @agent.task("job")
    async def job(ctx, payload):
        pass

    lab = Lab(agent, "abc", roster=("a", "b", "c"))
    await lab.form()
    await anyio.sleep(3.0)
    return lab


def said(lab, name):
    return " ".join(degraded(lab.engine(name)))


async def starve(lab, *, stall_s, times):
    """Let b run only for moments. Returns all that each replica has said since the first of them."""
    words = dict.fromkeys("abc", "")
    for _ in range(times):
        lab.pause("b")
        await anyio.sleep(stall_s)
        lab.resume("b")
        for _ in range(4):
            await anyio.sleep(0.03)
            for name in words:
                words[name] += said(lab, name)
    return words


@pytest.mark.parametrize("stall_s", [0.4, 1.2, 4.0])
def test_a_starved_replica_is_called_overloaded_until_it_has_recovered(stall_s):
    async def scenario():
        lab = await formed()
        words = await starve(lab, stall_s=stall_s, times=6)
        for name in "abc":
            assert OVERLOADED in words[name], name
        assert "network" not in words["b"]
        await anyio.sleep(8.0)
        assert [said(lab, name) for name in "abc"] == ["", "", ""]

    run(scenario)


def test_peers_on_other_hosts_remember_the_overload_of_a_replica_that_falls_silent():
    async def scenario():
        lab = await formed()
        lab.engine("a").world.process_stopped = lambda process: False
        await starve(lab, stall_s=0.4, times=4)
        lab.pause("b")
        for _ in range(50):
            await anyio.sleep(0.1)
            assert "network" not in said(lab, "a")
        assert "1 of 3 voters is unreachable: b" in said(lab, "a")
        assert "When it was last heard, b was overloaded" in said(lab, "a")

    run(scenario)


def test_a_refusal_names_the_overload_and_no_change_of_the_roster():
    async def scenario():
        lab = await formed()
        lab.pause("b")
        await anyio.sleep(5.0)
        for other in "ac":
            lab.cut(other, "b")  # it has not heard them yet
        lab.resume("b")
        await anyio.sleep(2.0)
        refusal = Queries(lab.engine("b")).with_ways_on(CutOff.refusal())
        assert "This replica is overloaded" in refusal
        assert "network" not in refusal
        assert "roster recover" not in refusal
        await anyio.sleep(5.0)  # the overload is over, and the links are still cut
        assert "restore the network" in Queries(lab.engine("b")).with_ways_on(CutOff.refusal())

    run(scenario)


def test_a_short_hiccup_or_a_broken_link_is_no_overload():
    async def scenario():
        lab = await formed()
        assert "overloaded" not in "".join((await starve(lab, stall_s=0.7, times=1)).values())
        for other in "ac":
            lab.cut("b", other)
            lab.cut(other, "b")
        await anyio.sleep(5.0)
        for name in "ab":
            assert "network" in said(lab, name)
            assert "overloaded" not in said(lab, name)

    run(scenario)


async def seconds_until_c_is_removed(*, stalls):
    """All stall together so many times, as on one slow core. Then c is cut off."""
    lab = await formed()

    async def stall():
        for name in "abc":
            lab.pause(name)
        await anyio.sleep(0.3)
        for name in "abc":
            lab.resume(name)
        await anyio.sleep(0.5)

    for _ in range(stalls):
        await stall()
    lab.isolate("c")
    began = anyio.current_time()
    await lab.sure(lambda: len(lab.engine("a").membership.view.members) == 2)
    return anyio.current_time() - began


def test_starved_replicas_wait_longer_for_a_silent_peer_but_not_for_ever():
    assert 2.5 < run(lambda: seconds_until_c_is_removed(stalls=4)) < 3.5


@pytest.mark.parametrize("stalls", [0, 1, 2])
def test_a_stall_or_two_delay_no_failover(stalls):
    assert run(lambda: seconds_until_c_is_removed(stalls=stalls)) < 1.3


def test_a_planted_lack_of_patience_is_caught(bug_patch):
    bug_patch.setattr(suspicion, "STARVED_PATIENCE", 1)
    assert run(lambda: seconds_until_c_is_removed(stalls=4)) < 2.5
