"""Short days with little to share: limits hold, and the evidence can fail."""

from __future__ import annotations

from collections import Counter

import pytest
from tests.marks import first_is_quick
from tests.simulation.quotas import limited, planted_leases, scarce
from tests.simulation.quotas.limited import Patch

from actonce.model.reclaim import RECLAIM
from actonce.sim.plan import Crash, CutLink, Drift, Leave, OneWay, Partition, Skew, SlowDisk, Suspend
from actonce.sim.provider import over_periods


@pytest.mark.seeds(slow=range(1, 9), soak=range(9, 109))
def test_the_provider_never_sees_more_than_the_limit(seeds: range, monkeypatch: Patch) -> None:
    limited.short_days(monkeypatch, scarce.DAY_S, scarce.SKEW_S)
    totals = Counter()
    for seed in seeds:
        outcome, day = scarce.run_day(seed)
        assert scarce.violations(outcome, day) == [], f"seed {seed}"
        totals += day.counts + outcome.sometimes
    if len(seeds) >= 8:
        for name in ("Crash", "Leave", "Partition", "transfers", "quota waits", "rights moved late"):
            assert totals[name], f"no seed had any {name}: this proves nothing"


FAULTS = (
    # the bug, the limits (or those that the seed draws), a seed that shows it
    (limited.given_twice, "", 1),
    (limited.window_from_the_start, "", 1),
    (limited.window_one_tick_short, "", 2),
    (limited.estimate_given_back, "", 1),
    (limited.minted_on_join, "", 9),
    (limited.late_taken_for_fresh, "few", 10),
    (planted_leases.given_unannounced, "leased", 1),
    (planted_leases.kept_by_who_returns, "leased", 1),
    (planted_leases.reclaimed_too_early, "leased", 5),
)
"""Short runs miss the other planted bugs. `test_reclaim.py` and `test_limits.py` catch those."""
SHOWN_WITHOUT_GUARD = [
    pytest.param(fault, marks=[pytest.mark.slow, pytest.mark.modes(guard="available")])
    for fault in ((limited.jumps_believed, "budget", 20), (limited.used_too_early_after_a_crash, "one", 4))
]


@pytest.mark.parametrize("fault", [*first_is_quick(FAULTS), *SHOWN_WITHOUT_GUARD], ids=lambda fault: fault[0].__name__)
def test_a_fault_is_found(fault, catch, bug_patch, monkeypatch):
    plant, limits, shows = fault
    plant(bug_patch)
    limited.short_days(monkeypatch, scarce.DAY_S, scarce.SKEW_S)
    catch(shows, lambda seed: any("llm/" in text for text in scarce.violations(*scarce.run_day(seed, limits=limits))))


MIDNIGHT = (
    *(Leave(0.622, "b", 0.218), SlowDisk(0.787, "a", 0.266, 2.931), Partition(0.924, ("a",), 2.357)),
    *(Crash(1.187, "a", 0.043), SlowDisk(1.738, "b", 0.09, 0.99), SlowDisk(1.84, "b", 0.062, 2.088)),
    *(SlowDisk(2.152, "a", 0.257, 2.59), Crash(2.511, "b", 0.921), Leave(3.089, "b", 0.317)),
    *(Partition(3.487, ("b",), 1.558), Partition(3.822, ("a",), 0.642)),
)


def test_a_call_under_way_at_midnight_counts_for_both_days(monkeypatch: Patch) -> None:
    """Seed 376: it was sent before, arrived after, and was answered before the new day was on the disk."""
    limited.short_days(monkeypatch, scarce.DAY_S, scarce.SKEW_S)
    outcome, day = scarce.run_day(376, MIDNIGHT, limits="budget", kind="slow disks")
    assert scarce.violations(outcome, day) == []


LOST_WORD = (
    *(Partition(0.553, ("b", "c"), 0.652), Crash(1.186, "c", 0.121), Leave(1.493, "c", 0.88)),
    *(CutLink(1.915, "b", "a", 2.346), CutLink(2.841, "b", "c", 2.627), Crash(3.313, "c", 0.473)),
    *(Partition(3.687, ("b",), 3.066), OneWay(3.968, "a", "b", 3.159)),
)


def test_a_view_that_was_lost_with_a_relay_is_told_again(monkeypatch: Patch) -> None:
    """Seed 623: a told b of its view through c, which died with that; b never again held a to be live."""
    limited.short_days(monkeypatch, scarce.DAY_S, scarce.SKEW_S)
    outcome, day = scarce.run_day(623, LOST_WORD, limits="budget", kind="cuts")
    assert scarce.violations(outcome, day) == []


DEADLOCKS = {
    # every slot of b has a handler that waits for rights, and so had the task that gives them back to it
    1720: (
        *(Crash(1.233, "b", 3.527), Partition(2.289, ("c",), 4.861), Partition(4.532, ("a",), 4.452)),
        *(Partition(7.265, ("a",), 4.281), Crash(7.928, "c", 3.905)),
    ),
    # two ask for one task, each has the vote that it gave itself, and neither gives it up
    502: (Partition(0.942, ("a", "b"), 3.053), Partition(2.648, ("a",), 4.919), Partition(4.667, ("c",), 3.47)),
}


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_is_quick(DEADLOCKS))
def test_rights_that_were_taken_come_back_to_who_returns(seed: int, monkeypatch: Patch) -> None:
    limited.short_days(monkeypatch, scarce.DAY_S, scarce.SKEW_S)
    outcome, day = scarce.run_day(seed, DEADLOCKS[seed], "leased", "cuts")
    assert scarce.violations(outcome, day) == []


def test_a_day_turns_by_the_clock_of_who_calls(monkeypatch: Patch) -> None:
    """c, whose wall clock was set wrong while it ran, is a tenth of a second ahead: it spends of the next day."""
    limited.short_days(monkeypatch, scarce.DAY_S, scarce.SKEW_S)
    plan = (
        *(Skew(0.462, "c", 3600.0), Partition(0.642, ("b", "c"), 2.917), Skew(0.742, "b", -10.0)),
        *(Suspend(0.844, "b", 0.244), Drift(1.754, "c", 1.02), Partition(1.942, ("a", "b"), 1.373)),
        *(Partition(2.597, ("a",), 0.753), Suspend(3.392, "b", 0.724), Crash(3.556, "c", 0.644)),
    )
    outcome, day = scarce.run_day(7210, plan, "budget", "clocks")
    assert scarce.violations(outcome, day) == []


def test_a_use_beyond_a_clock_s_error_counts_for_its_own_day() -> None:
    def days(at: float) -> int:
        return int(at // 10)

    full = [(float(at), 1) for at in range(1, 9)]
    assert list(over_periods([*full, (9.95, 1)], 8, days, lambda at: 0.1)) == []
    assert list(over_periods([*full, (9.85, 1)], 8, days, lambda at: 0.1)) == ["9 instead of 8 in period 0"]
    assert list(over_periods([*full, (9.95, 9)], 8, days, lambda at: 0.1)) == ["9 instead of 8 in period 1"]


@pytest.mark.slow
def test_taking_rights_is_never_set_aside(monkeypatch: Patch) -> None:
    """Processes die with it as with anything that runs when they do: it has done nothing to them."""
    limited.short_days(monkeypatch, scarce.DAY_S, scarce.SKEW_S)
    deaths: list[int] = []
    look_back = scarce.ScarceRun.look_back

    def counting(self: scarce.ScarceRun) -> None:
        tasks = self.cluster.live()[0].ledger.state.tasks.values()
        deaths.extend(one.deaths for one in tasks if one.task is not None and one.task.kind == RECLAIM)
        look_back(self)

    monkeypatch.setattr(scarce.ScarceRun, "look_back", counting)
    scarce.run_day(1720, DEADLOCKS[1720], "leased", "cuts")
    assert deaths
    assert not any(deaths)
