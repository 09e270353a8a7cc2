"""Rights go where they are needed: figures of a mesh of three in virtual time, with a provider that counts."""

from __future__ import annotations

import heapq
import random

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.disks.planted_disks import lose_all
from tests.simulation.quotas import limited
from tests.simulation.quotas.limited import SETTINGS
from tests.simulation.quotas.quota_work import Callers, check, held, used

from actonce.core import invariants
from actonce.model.quotas import Resource
from actonce.sim.disk import Disk
from actonce.sim.limit_checkers import PermitMonitor, conserved
from actonce.sim.provider import Uses, over_window

LATENCY_S = (0.02, 0.08)


async def lab_of(limit: int, per: str | float, names: str = "abc", seed: int = 1) -> tuple[Lab, Resource]:
    agent = new_agent("kevin")
    spec = agent.quota("llm", limit, per, flight=0.5)
    lab = Lab(agent, names, SETTINGS, seed)
    lab.feed.provider.delay_s = LATENCY_S
    await lab.form()
    lab.loop.create_task(PermitMonitor(lab).run()).add_done_callback(lambda task: None)
    await anyio.sleep(2.0)
    return lab, spec.resources[0]


def transfers(lab: Lab) -> int:
    return sum(engine.quotas.resource_states["llm/requests"].account.transfers for engine in lab.live())


def alone(limit: int, per: float, one_way_s: tuple[float, float], since: float, until: float) -> list[Uses]:
    """What reaches the provider from one process that holds all rights for ever, has a perfect clock and demand without
    end: each right is used again exactly one window after the response, and (the second list) after it was sent.
    """
    found: list[Uses] = []
    for from_response in (True, False):
        rng, uses = random.Random(1), []
        free = [0.0] * limit
        while free[0] < until:
            sent = free[0]
            arrived = sent + rng.uniform(*one_way_s)
            answered = arrived + rng.uniform(*one_way_s)
            heapq.heapreplace(free, (answered if from_response else sent) + per)
            uses.append((arrived, 1))
        found.append([use for use in sorted(uses) if since <= use[0] < until])
    return found


@pytest.mark.slow
@pytest.mark.parametrize(
    ("limit", "per", "share"),
    [
        pytest.param(60, 10.0, 0.95, marks=pytest.mark.soak),
        pytest.param(20, 2.0, 0.92, marks=pytest.mark.soak),
        (20, 1.0, 0.88),
    ],
)
def test_concentrated_demand_gets_the_limit(limit: int, per: float, share: float) -> None:
    """95 percent and more where a window is much longer than a call; and everywhere, but for the margin for clocks (2.5
    percent in these simulations), what one process alone would get.
    """

    async def scenario() -> float:
        lab, resource = await lab_of(limit, per)
        callers = Callers(lab, "b")
        callers.start(limit)
        since = lab.loop.time() + per
        await anyio.sleep(21 * per)
        check(lab, resource)
        return sum(used(lab, since, since + 20 * per).values()) / (20 * limit)

    got = run(scenario)
    bound = len(alone(limit, per, LATENCY_S, per, 21 * per)[0]) / (20 * limit)
    assert got >= share
    assert got >= 0.95 * bound


def test_no_process_may_use_a_right_earlier_than_a_window_after_the_response() -> None:
    """Which bounds what anybody gets of a short window: counted from the sending, the provider sees more."""
    safe, greedy = alone(20, 1.0, LATENCY_S, 0.0, 60.0)
    assert list(over_window(safe, 20, 1.0)) == []
    assert list(over_window(greedy, 20, 1.0)) != []
    assert len(safe) / (20 * 60) == pytest.approx(1.0 / 1.1, abs=0.02)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("limit", "per", "one_way_s", "share"),
    [
        (60, 10.0, LATENCY_S, 0.9),
        pytest.param(20, 2.0, LATENCY_S, 0.9, marks=[pytest.mark.soak, pytest.mark.modes(guard="available")]),
        pytest.param(20, 1.0, LATENCY_S, 0.86, marks=[pytest.mark.soak, pytest.mark.modes(guard="available")]),
        pytest.param(20, 1.0, (0.001, 0.003), 0.95, marks=pytest.mark.modes(guard="available")),
        # Under a lease, a majority must know of each transfer first.
        (20, 1.0, (0.001, 0.003), 0.9),
        pytest.param(20, 2.0, LATENCY_S, 0.84, marks=pytest.mark.soak),
        pytest.param(20, 1.0, LATENCY_S, 0.78, marks=pytest.mark.soak),
    ],
)
def test_moving_demand_gets_most_of_it(limit: int, per: float, one_way_s: tuple[float, float], share: float) -> None:
    """Every 5 s the demand is on another replica: at least 90 percent overall; and of what a process alone would get.

    With a window of 1 s and calls of 0.1 s nobody can reach that, moving or not: a right comes back 1.1 s after it was
    used, with the margin for clocks 1.126 s, which is 89 percent.
    """

    async def scenario() -> float:
        lab, resource = await lab_of(limit, per)
        lab.feed.provider.delay_s = one_way_s
        callers = [Callers(lab, name, wanted=False, patience_s=0.5) for name in "abc"]
        for one in callers:
            one.start(limit)
        since = lab.loop.time() + per
        for turn in range(8):
            for number, one in enumerate(callers):
                one.wanted = number == turn % 3
            await anyio.sleep(5.0)
        check(lab, resource)
        passed = 40.0 - per
        return sum(used(lab, since, since + passed).values()) / (limit * passed / per)

    got = run(scenario)
    bound = len(alone(limit, per, one_way_s, per, 40.0)[0]) / (limit * (40.0 - per) / per)
    assert got >= share
    assert got >= 0.9 * bound


@pytest.mark.slow
def test_who_hoards_gives_and_nobody_waits_longer_than_two_windows() -> None:
    async def scenario() -> None:
        lab, resource = await lab_of(30, 5.0)
        first = Callers(lab, "a")
        first.start(60)
        await anyio.sleep(10.0)
        assert held(lab, "a") == 30
        others = [Callers(lab, name) for name in "bc"]
        since = lab.loop.time()
        for one in others:
            one.start(20)
        await anyio.sleep(30.0)
        for name in "bc":
            began = min(call.at for call in lab.feed.provider.calls if call.replica == name and call.at >= since)
            assert began - since <= 2 * resource.window_s
        shares = used(lab, lab.loop.time() - 10.0, lab.loop.time())
        assert all(17 <= shares[name] <= 23 for name in "abc"), shares
        check(lab, resource)

    run(scenario)


@pytest.mark.slow
def test_a_side_keeps_what_it_holds_and_that_is_its_part_at_rest() -> None:
    async def scenario() -> None:
        lab, resource = await lab_of(30, 2.0)
        assert [held(lab, name) for name in "abc"] == [10, 10, 10]
        lab.network.cut({"c"}, {"a", "b"})
        for name in "abc":
            Callers(lab, name).start(30)
        await anyio.sleep(2.0)
        since = lab.loop.time()
        await anyio.sleep(20.0)
        shares = used(lab, since, lab.loop.time())
        assert shares["c"] >= 0.9 * 100
        assert shares["a"] + shares["b"] >= 0.9 * 200
        check(lab, resource)
        lab.network.heal()
        await lab.sure(lab.converged)

    run(scenario)


@pytest.mark.parametrize("witness", ["a", "c"])
def test_a_witness_leaves_all_rights_to_those_that_run_handlers(witness: str) -> None:
    """Also if it is the founder; that one still makes a lowered limit smaller."""
    agents = [new_agent("kevin"), new_agent("kevin")]
    for agent, limit in zip(agents, (30, 20), strict=True):
        agent.quota("llm", limit, 2.0)

    async def scenario() -> None:
        lab = Lab(agents[0], "abc")
        lab._make_agent = lambda world, feed: agents[0]
        lab.nodes[witness].witness = True
        await lab.form()
        await anyio.sleep(5.0)
        assert sorted((held(lab, name), name == witness) for name in "abc") == [(0, True), (15, False), (15, False)]
        del agents[0]
        for name in "abc":
            await lab.leave(name)
            lab.start(name)
            await lab.sure(lambda: lab.all_see(3))
        await anyio.sleep(10.0)
        assert sorted((held(lab, name), name == witness) for name in "abc") == [(0, True), (10, False), (10, False)]

    run(scenario)


@pytest.mark.soak
def test_transfers_do_not_grow_with_tasks() -> None:
    """Twenty times the limit, the calls and the callers: no more transfers than time allows."""

    async def scenario(limit: int) -> tuple[int, int]:
        lab, _ = await lab_of(limit, 10.0)
        for name in "abc":
            Callers(lab, name).start(limit)
        await anyio.sleep(60.0)
        return transfers(lab), len(lab.feed.provider.calls)

    few, calls = run(scenario, 30)
    many, more_calls = run(scenario, 600)
    assert more_calls > 15 * calls
    assert many <= max(60, 2 * few), (few, many)


def test_a_dead_replicas_rights_are_named_and_come_back_with_it() -> None:
    async def scenario() -> None:
        lab, resource = await lab_of(30, 2.0)
        callers = Callers(lab, "c")
        callers.start(30)
        await lab.sure(lambda: held(lab, "c") == 30)
        lab.kill("c")
        await anyio.sleep(5.0)
        resource_state = lab.engine("a").quotas.resource_states["llm/requests"]
        assert lab.engine("a").quotas.gone(resource_state) == {"c/journal-c": 30}
        lab.start("c")
        since = lab.loop.time()
        Callers(lab, "a").start(5)
        await lab.sure(lambda: any(call.replica == "a" for call in lab.feed.provider.calls))
        assert lab.loop.time() - since <= 2 * resource.window_s
        assert not lab.engine("a").quotas.gone(resource_state)
        check(lab, resource)

    run(scenario)


@pytest.mark.seeds(quick=[0], soak=[1, 2])
def test_who_leaves_gives_everything_back(seed: int) -> None:
    async def scenario() -> None:
        lab, resource = await lab_of(30, 2.0, seed=seed)
        callers = Callers(lab, "c")
        callers.start(30)
        await anyio.sleep(3.0)
        callers.wanted = False
        await anyio.sleep(0.5)  # nothing is under way, but all of it was used a moment ago
        await lab.leave("c")
        assert held(lab, "a") + held(lab, "b") == 30
        Callers(lab, "a").start(40)
        await anyio.sleep(10.0)
        check(lab, resource)
        assert used(lab, lab.loop.time() - 4.0, lab.loop.time())["a"] >= 50
        assert list(conserved(lab)) == []

    run(scenario)


def test_a_replica_that_lost_its_disk_is_another_holder() -> None:
    async def scenario() -> None:
        lab, _ = await lab_of(30, 2.0)
        lab.kill("c")
        lab.wipe("c")
        lab.start("c")
        await anyio.sleep(10.0)
        resource_state = lab.engine("c").quotas.resource_states["llm/requests"]
        assert resource_state.account.holder == "c/journal-c-2"
        assert 0 < resource_state.account.held <= 10
        assert lab.engine("a").quotas.gone(resource_state) == {"c/journal-c": 10}

    run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("hasty", [False, True], ids=["as it is", "planted fault"])
def test_a_giver_that_crashes_has_not_kept_what_it_gave(hasty: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    if hasty:
        limited.given_and_kept(monkeypatch)
        monkeypatch.setattr(invariants, "violated", lambda invariant, evidence: None)  # or the gift would never leave
    monkeypatch.setattr(Disk, "crash", lose_all)

    async def scenario() -> list[str]:
        agent = new_agent("kevin", guard="available")  # a lease would hide the fault, since it announces each transfer
        agent.quota("llm", 12, 2.0)
        lab = Lab(agent, "ab")
        await lab.form("a")
        lab.nodes["a"].disk.sync_s = (0.2, 0.2)
        lab.start("b")
        await lab.sure(lambda: held(lab, "b") > 0)
        lab.kill("a")
        lab.cut("a", "b")
        lab.cut("b", "a")
        lab.start("a")
        return list(conserved(lab))

    assert bool(run(scenario)) == hasty
