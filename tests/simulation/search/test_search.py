"""Generated programs keep every promise under faults, but for the known faults, which the search must find."""

import pytest
from tests.simulation.search.known import KNOWN
from tests.simulation.search.plans import CUTS, Heal, Kind
from tests.simulation.search.trials import Subject, new_among, search

from actonce.facade.queries import Queries
from actonce.features.effects.settlements import Settlements
from actonce.features.endings.in_flight import InFlightActions

TRIALS_MAX = 20


def cut_until_a_replay(plan, point):
    return plan.first.kind is Kind.CUT and plan.heal is Heal.REPLAY and not plan.cancel


def only_a_cancellation(plan, point):
    return plan.cancel and plan.first.kind is Kind.NONE


def cancellation_in_a_long_cut(plan, point):
    return plan.cancel and plan.first.strikes_peer and plan.first.kind in CUTS and plan.heal is Heal.END


HUNTS = {
    "late receipt": (55, cut_until_a_replay),
    "early hook": (55, only_a_cancellation),
    "minority's answer": (55, cancellation_in_a_long_cut),
    "reused invoice number": (3, lambda plan, point: True),
}
"""For each fault, a program and the sort of trials that show it. Several do, so a shift in timing does not matter."""


class Found(Exception):
    """The search has found the fault that a test is about."""


def expected_while_known(name):
    failure = pytest.mark.xfail(name in KNOWN, reason=KNOWN.get(name, ""), raises=Found, strict=True)
    return pytest.param(name, marks=failure)


@pytest.mark.promise("one run of the handler explains all that the task has done")
@pytest.mark.seeds(quick=[4], slow=[7, 21046])
def test_a_few_faults_break_no_promise(seed):
    assert search(seed, 2) == []


@pytest.mark.seeds(soak=range(8, 300))
def test_many_faults_break_no_promise(seed):
    assert search(seed) == []


@pytest.mark.seeds(slow=[15, 24], release=range(1, 11), soak=range(25, 200))
def test_far_members_large_values_and_changes_of_the_mesh_break_no_promise(seed):
    assert search(seed, 2, uneven=True) == []


@pytest.mark.seeds(slow=[810009], release=range(1, 6), soak=range(6, 200))
def test_slow_disks_break_no_promise(seed):
    assert search(seed, 2, slow_disks=True) == []


@pytest.mark.seeds(quick=[5], soak=range(6, 100))
def test_crashes_of_a_lone_replica_break_no_promise(seed):
    assert search(seed, 4, members="a") == []


@pytest.mark.seeds(slow=[5], soak=range(6, 100))
def test_faults_of_either_member_of_a_pair_break_no_promise(seed):
    assert search(seed, 4, members="ab") == []


@pytest.mark.seeds(slow=[1], release=range(2, 8), soak=range(8, 200))
def test_a_pair_with_a_tie_breaker_breaks_no_promise(seed):
    assert search(seed, 4, pair=True) == []


@pytest.mark.slow
@pytest.mark.parametrize("name", [expected_while_known(name) for name in HUNTS])
def test_the_search_does_not_find(name):
    seed, is_wanted = HUNTS[name]
    subject = Subject.draw(seed)
    for trial in subject.trials_where(is_wanted, TRIALS_MAX):
        findings = subject.findings(trial)
        assert new_among(findings) == []
        if any(finding.kind == name for finding in findings):
            raise Found(findings)


@pytest.mark.slow
def test_a_minority_that_acknowledges_commands_is_caught(bug_patch):
    bug_patch.setattr(Queries, "strict_guard", lambda self, kind=None: "available")
    subject = Subject.draw(39)  # its first turn fails, and is retried
    trials = subject.trials_where(lambda plan, point: plan.first.kind in CUTS and plan.heal is Heal.END, TRIALS_MAX)
    assert any(finding.kind == "minority's answer" for trial in trials for finding in subject.findings(trial))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "rule"), [("late receipt", (Settlements, "record")), ("early hook", (InFlightActions, "may_act"))]
)
def test_a_missing_rule_is_caught(name, rule, bug_patch):
    bug_patch.setattr(*rule, lambda *_: None)
    seed, is_wanted = HUNTS[name]
    subject = Subject.draw(seed)
    assert any(new_among(subject.findings(trial)) for trial in subject.trials_where(is_wanted, TRIALS_MAX))


@pytest.mark.slow
def test_a_late_receipt_does_not_reorder_parallel_branches():
    subject = Subject.draw(24122)
    assert subject.findings(subject.trial(subject.plans(4)[4])) == []


@pytest.mark.slow
def test_a_takeover_that_begins_parallel_steps_in_another_order_doubles_no_item():
    subject = Subject.draw(9611932, members="abcde")
    assert subject.findings(subject.trial(subject.plans(4)[4])) == []


@pytest.mark.slow
def test_writes_stay_that_a_cancellation_has_kept_for_an_effect_which_its_retry_finds_declined():
    subject = Subject.draw(286765468)
    assert subject.findings(subject.trial(subject.plans(3)[3])) == []


@pytest.mark.slow
def test_a_retry_subtracts_only_what_it_has_handled():
    subject = Subject.draw(24120)
    assert subject.findings(subject.without_faults) == []
