"""Quotas hold in every split, crash, join and leave; and each deliberate fault is found in a seed that shows it.

The provider's own log is checked by a sliding window and a token bucket that know nothing of rights; rights are counted
every 20 ms of virtual time and at each arrival.
"""

from __future__ import annotations

from itertools import product
from typing import Any

import pytest
from tests.marks import others_soak
from tests.simulation.quotas import limited
from tests.simulation.quotas.limited import about_limits, scenario

from actonce.sim.plan import Join, Mix, Plan
from actonce.sim.run import MakeAgent, Scenario, run_seed

pytestmark = pytest.mark.slow


AGENTS = {
    "one": limited.ONE_LIMIT,
    "two": limited.TWO_LIMITS,
    "burst": limited.BURSTS,
    "seconds": limited.SECONDS,
    "far": limited.FAR,
    "budget": limited.BUDGET,
}
SCENARIOS: dict[str, tuple[Scenario, Plan | None]] = {
    "everything": (scenario(mix=limited.EVERYTHING, replicas=(2, 5)), None),
    "churn": (scenario(mix=limited.CHURN, replicas=(2, 4)), None),
    "slow disks": (scenario(mix=limited.SLOW_DISKS, patience_s=600.0), None),  # suspects of many crashes start late
    "joins": (scenario(replicas=(4, 4)), (Join(2.0, "c"), Join(5.0, "d"), *limited.PARTED)),
    "split": (scenario(), limited.PARTED),
}


ALL = list(product(AGENTS, SCENARIOS))
FEW = [("one", "everything"), ("two", "churn")]


@pytest.mark.parametrize("pair", others_soak(ALL, but=FEW), ids="-".join)
@pytest.mark.seeds(slow=[1])
def test_the_provider_never_sees_more_than_the_limit(seed, pair, monkeypatch):
    limited.short_days(monkeypatch)
    agent, bad_days = pair
    made, plan = SCENARIOS[bad_days]
    offset = list(AGENTS).index(agent) * 1_000_000  # other faults for each agent
    assert about_limits(run_seed(seed + offset, made, AGENTS[agent], plan)) == []


@pytest.mark.seeds(slow=[1])
def test_a_wall_clock_that_jumps_renews_no_budget(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    limited.short_days(monkeypatch)
    assert about_limits(run_seed(seed, scenario(mix=limited.SKEWS), limited.BUDGET)) == []


FAULTS: tuple[tuple[str, int, MakeAgent, Mix, dict[str, Any]], ...] = (
    # name, a seed that shows it, agent, faults that happen, what else
    ("opened_before_disk", 3, limited.BUDGET, limited.SLOW_DISKS, {}),
    ("given_twice", 1, limited.ONE_LIMIT, limited.EVERYTHING, {}),
    ("minted_on_join", 1, limited.ONE_LIMIT, limited.JOINS, {"replicas": (4, 4)}),
    ("used_too_early_after_a_crash", 2, limited.ONE_LIMIT, limited.CRASHES, {}),
    ("flight_forgotten", 1, limited.FAR, limited.FEW_CRASHES, {"replicas": (2, 2), "tasks": 300}),
    ("window_from_the_start", 2, limited.ONE_LIMIT, limited.EVERYTHING, {}),
    ("window_one_tick_short", 2, limited.ONE_LIMIT, limited.EVERYTHING, {}),
    ("late_taken_for_fresh", 2, limited.ONE_LIMIT, limited.CHURN, {}),
    ("estimate_given_back", 1, limited.TWO_LIMITS, limited.EVERYTHING, {}),
    ("jumps_believed", 2, limited.BUDGET, limited.SKEWS, {}),
)


def over_limits(seed, agent, mix, rest):
    return [text for text in run_seed(seed, scenario(mix=mix, **rest), agent).violations if "llm/" in text]


@pytest.mark.parametrize(("name", "shows", "agent", "mix", "rest"), FAULTS, ids=[name for name, *_ in FAULTS])
def test_a_fault_is_found(name, shows, agent, mix, rest, catch, bug_patch, monkeypatch):
    limited.short_days(monkeypatch)
    getattr(limited, name)(bug_patch)
    catch(shows, lambda seed: over_limits(seed, agent, mix, rest))


@pytest.mark.soak
@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault[0])
def test_its_seed_passes_without_the_fault(fault, monkeypatch):
    _, shows, agent, mix, rest = fault
    limited.short_days(monkeypatch)
    assert over_limits(shows, agent, mix, rest) == []
