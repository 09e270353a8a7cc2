"""Rights of dead replicas, taken by a majority once their lease has ended; and the deliberate faults of that."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.quotas import limited
from tests.simulation.quotas.limited import Patch, about_limits, scenario
from tests.simulation.quotas.planted_leases import (
    given_unannounced,
    kept_by_who_returns,
    reclaimed_too_early,
    taken_for_fresh,
)
from tests.simulation.quotas.quota_work import Callers, check, held, used

from actonce.core.errors import ConfigError
from actonce.facade.status import quotas as quota_report
from actonce.facade.status import reporting
from actonce.features.quotas.demand import Need
from actonce.features.quotas.transfers import _usable
from actonce.model.agent import Agent
from actonce.sim.limit_checkers import PermitMonitor, over, permits_return
from actonce.sim.run import run_seed
from actonce_crdt import QuotaState

LIMIT, RECLAIM_S, FLIGHT_S, WINDOW_S = 30, 7.0, 0.5, 2.0
DAYS: dict[str, Any] = {"seconds": 30.0, "tasks": 150, "mix": limited.LONG_CUTS}


def leased_agent() -> Agent:
    agent = new_agent("kevin")
    agent.quota("llm", LIMIT, WINDOW_S, flight=FLIGHT_S, reclaim=RECLAIM_S)
    return agent


async def lab_of(names: str = "abc") -> Lab:
    lab = Lab(leased_agent(), names, limited.SETTINGS)
    lab.roster = tuple(names)
    await lab.form()
    await lab.sure(lambda: all(engine.electorate.votes for engine in lab.live()))
    await lab.sure(lambda: all(held(lab, name) == LIMIT // len(names) for name in names))
    await lab.sure(lambda: all(engine.quotas.pools["llm"].until > lab.loop.time() for engine in lab.live()))
    lab.loop.create_task(PermitMonitor(lab).run()).add_done_callback(lambda task: None)
    return lab


@pytest.mark.slow
def test_the_rights_of_a_dead_replica_come_back_after_its_lease() -> None:
    async def scenario() -> None:
        lab = await lab_of()
        Callers(lab, "a").start(LIMIT)
        lab.kill("c")
        died = lab.loop.time()
        await anyio.sleep(RECLAIM_S / 2)
        resource_state = lab.engine("a").quotas.resource_states["llm/requests"]
        assert lab.engine("a").quotas.gone(resource_state) == {"c/journal-c": 10}
        warning = (
            "10 of 30 permits of llm/requests are held by c, which is gone. No other replica can use them. "
            "Wait: a majority of the roster reclaims them"
        )
        assert any(text.startswith(warning) for text in reporting.degraded(lab.engine("a")))
        await lab.sure(lambda: held(lab, "a") == LIMIT)
        assert RECLAIM_S <= lab.loop.time() - died <= 1.05 * RECLAIM_S + WINDOW_S + FLIGHT_S + 2.0
        story = reporting.explain(lab.engine("a"), "actonce.reclaim/llm/c/journal-c/1")
        assert story is not None
        assert story["state"] == "done"
        for engine in lab.live():
            assert engine.quotas.leases.session("llm", "c/journal-c") == 2
            assert not engine.quotas.leases._seen, "what was looked at to end the first session"
        await anyio.sleep(2 * (WINDOW_S + FLIGHT_S))
        assert used(lab, lab.loop.time() - 2 * WINDOW_S, lab.loop.time())["a"] >= 1.5 * LIMIT  # 1.24 without those of c
        lab.start("c")
        await lab.sure(lab.converged)
        await lab.sure(lambda: lab.engine("c").quotas.leases.session("llm", "c/journal-c") == 2)
        Callers(lab, "c").start(LIMIT)
        await lab.sure(lambda: held(lab, "c") >= LIMIT / 2 - 1)  # given, as to anybody else
        await anyio.sleep(3 * WINDOW_S)
        assert used(lab, lab.loop.time() - 2 * WINDOW_S, lab.loop.time())["c"] >= 0.7 * LIMIT
        check(lab, resource_state.account.resource)

    run(scenario)


def test_those_who_ever_held_rights_are_counted_together(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each replica that began on an empty folder is one of them, for ever; and each tick looks who holds what."""

    async def scenario() -> None:
        lab, one_by_one = await lab_of(), list[str]()
        quotas = lab.engine("a").quotas
        spec, resource_state = quotas.pools["llm"].spec, quotas.resource_states["llm/requests"]
        with monkeypatch.context() as patch:
            patch.setattr(QuotaState, "held", lambda state, holder: one_by_one.append(holder))
            assert quotas.leases._holders(spec) == ["b/journal-b", "c/journal-c"]
            assert quotas.gone(resource_state) == {}
            assert math.isfinite(quotas.leases.ends(spec, "b/journal-b"))
            assert _usable(resource_state.account.state(), {"a/journal-a": Need()}) == {"a/journal-a": LIMIT // 3}
        assert one_by_one == []

    run(scenario)


@pytest.mark.slow
def test_a_minority_uses_its_rights_for_the_lease_and_no_longer() -> None:
    async def scenario() -> None:
        lab = await lab_of()
        for name in "abc":
            Callers(lab, name).start(LIMIT)
        lab.network.cut({"c"}, {"a", "b"})
        cut = lab.loop.time()
        await anyio.sleep(RECLAIM_S - 0.1)
        assert used(lab, cut, lab.loop.time())["c"] >= 3 * LIMIT / 3
        await anyio.sleep(2 * (WINDOW_S + FLIGHT_S) + 2.0)
        since = lab.loop.time()
        await anyio.sleep(2 * WINDOW_S)
        counts = used(lab, since, lab.loop.time())
        assert counts["c"] == 0
        assert counts["a"] + counts["b"] >= 1.6 * LIMIT
        words = quota_report.quotas(lab.engine("c"))["warnings"]
        assert any(text.startswith("quota llm: this replica has lost contact with a majority") for text in words)
        lab.network.heal()
        await lab.sure(lambda: used(lab, since + 2 * WINDOW_S, lab.loop.time())["c"] > 0)
        check(lab, lab.engine("a").quotas.resource_states["llm/requests"].account.resource)

    run(scenario)


def test_a_short_absence_takes_nothing_and_a_replica_alone_takes_nothing() -> None:
    async def scenario() -> None:
        lab = await lab_of()
        lab.kill("c")
        await anyio.sleep(RECLAIM_S - 1.0)
        lab.start("c")
        await anyio.sleep(2 * RECLAIM_S)
        assert [held(lab, name) for name in "abc"] == [10, 10, 10]
        lab.kill("b")
        lab.kill("c")
        await anyio.sleep(3 * RECLAIM_S)
        assert held(lab, "a") == 10, "one of three voters takes nothing"

    run(scenario)


def test_what_a_dead_replica_had_only_announced_comes_back_a_lease_later() -> None:
    async def scenario() -> None:
        lab = await lab_of()
        Callers(lab, "a").start(LIMIT)
        state = lab.engine("a").quotas.resource_states["llm/requests"].account.state

        def announced() -> int:
            share = state().shares.get("c/journal-c")
            return share.away - state().given("c/journal-c") if share is not None else 0

        await lab.sure(lambda: announced() > 0)
        lab.kill("c")
        await anyio.sleep(1.5 * RECLAIM_S)
        assert held(lab, "a") + held(lab, "b") == LIMIT - announced()
        told = "gone. No other replica can use them. Wait: a majority of the roster reclaims them"
        assert any(told in text for text in reporting.degraded(lab.engine("a")))
        await anyio.sleep(RECLAIM_S)
        assert held(lab, "a") + held(lab, "b") == LIMIT
        assert lab.engine("a").quotas.leases.session("llm", "c/journal-c") <= 2

    run(scenario)


@pytest.mark.slow
def test_rights_that_were_taken_long_ago_do_not_lock_their_replica_out() -> None:
    async def scenario() -> None:
        lab = Lab(leased_agent(), "abc", replace(limited.SETTINGS, retention_s=3.0, forget_after_s=6.0))
        lab.roster = ("a", "b", "c")
        await lab.form()
        await lab.sure(lambda: held(lab, "c") == LIMIT // 3)
        lab.kill("c")
        await lab.sure(lambda: held(lab, "a") + held(lab, "b") == LIMIT)
        lab.start("c")
        await anyio.sleep(30.0)
        lab.kill("c")
        c = lab.start("c")
        await lab.sure(lambda: c.quotas.pools["llm"].until > c.world.now())

    run(scenario)


def test_who_leaves_gives_everything_back_under_a_lease_too() -> None:
    async def scenario() -> None:
        lab = await lab_of()
        await lab.leave("c")
        assert held(lab, "a") + held(lab, "b") == LIMIT

    run(scenario)


def test_who_runs_older_declarations_is_left_alone() -> None:
    bare = new_agent("kevin", guard="available")
    bare.quota("llm", LIMIT, WINDOW_S, flight=FLIGHT_S)
    agents = {"a": leased_agent(), "b": leased_agent(), "c": bare}

    async def scenario() -> None:
        lab = Lab(bare, "abc", limited.SETTINGS)
        lab.roster = ("a", "b", "c")
        lab._make_agent = lambda world, feed: agents[world.name]
        await lab.form()
        await lab.sure(lambda: all(held(lab, name) == LIMIT // 3 for name in "abc"))
        lab.network.cut({"c"}, {"a", "b"})
        Callers(lab, "c").start(LIMIT)
        await anyio.sleep(3 * RECLAIM_S)
        assert held(lab, "a") + held(lab, "b") == 20
        assert used(lab, lab.loop.time() - 2 * WINDOW_S, lab.loop.time())["c"] >= 10
        lab.network.heal()
        await lab.sure(lab.converged)
        assert lab.engine("a").quotas.lease_s("llm") == RECLAIM_S
        assert lab.engine("c").quotas.lease_s("llm") is None

    run(scenario)


def test_rights_move_on_when_the_lease_is_not_declared_any_more() -> None:
    bare = new_agent("kevin", guard="available")
    bare.quota("llm", LIMIT, WINDOW_S, flight=FLIGHT_S)

    async def scenario() -> None:
        lab = await lab_of()
        lab._make_agent = lambda world, feed: bare
        for name in "abc":
            lab.kill(name)
        for name in "abc":
            lab.start(name)
        await lab.sure(lambda: len(lab.engine("a").membership.view.members) == 3)
        Callers(lab, "a").start(LIMIT)
        await lab.sure(lambda: held(lab, "a") == LIMIT)

    run(scenario)


def test_a_lease_shorter_than_suspicion_is_refused() -> None:
    agent = new_agent("kevin")
    agent.quota("llm", 5, "1m", reclaim="1s")

    async def scenario() -> None:
        with pytest.raises(ConfigError, match=r"reclaim=1 s is not longer than the 1.6 s after which"):
            Lab(agent).start("a", new=True)

    run(scenario)


@pytest.mark.seeds(slow=range(3, 4))
def test_leases_hold_in_every_split(seeds: range) -> None:
    """Seed 3: a holder that was cut off announced, and gave, after the others had lapsed its session."""
    taken = 0
    for seed in seeds:
        outcome = run_seed(seed, scenario(**DAYS, replicas=(3, 5)), limited.LEASED)
        assert about_limits(outcome) == []
        taken += sum(" end " in event and "actonce.reclaim" in event for event in outcome.events)
    assert taken, "no rights were taken in any seed: this proves nothing"


FAULTS = (reclaimed_too_early, taken_for_fresh, kept_by_who_returns, given_unannounced)


def split_and_healed() -> list[str]:
    """What the checkers say of d and e, cut off until their rights have been taken, and back; everybody wants all."""

    async def scenario() -> list[str]:
        lab = await lab_of("abcde")
        lab.network.cut({"d", "e"}, {"a", "b", "c"})
        for name in "abce":  # d needs nothing: so it gives to e
            Callers(lab, name).start(LIMIT)
        await anyio.sleep(RECLAIM_S + 4.5)
        lab.network.heal()
        await anyio.sleep(4.0)
        resource = lab.engine("a").quotas.resource_states["llm/requests"].account.resource
        uses = [(call.at, 1) for call in sorted(lab.feed.provider.calls, key=lambda call: call.at)]
        assert lab.engine("a").quotas.leases.session("llm", "e/journal-e") == 2
        return [*over(resource, uses), *lab.failures, *permits_return(lab)]

    return run(scenario)


@pytest.mark.slow
def test_a_split_and_its_end() -> None:
    assert split_and_healed() == []


@pytest.mark.slow
@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_is_found(fault: Callable[[Patch], None], bug_patch: Patch) -> None:
    fault(bug_patch)
    assert split_and_healed() != []
