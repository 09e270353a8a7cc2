"""The starts that handlers see keep their rate under faults, but for planted bugs."""

import pytest
from tests.simulation.search.plans import Kind, Place
from tests.simulation.search.trials import Subject, search

from actonce.features.rates.log import StartLog
from actonce.features.rates.starts import RateGate


@pytest.mark.seeds(quick=[1], slow=[10])
def test_a_few_faults_keep_the_rate(seed):
    assert search(seed, 2, pager=True) == []


@pytest.mark.seeds(release=range(3, 9), soak=range(9, 200))
def test_many_faults_keep_the_rate(seed):
    assert search(seed, pager=True) == []


@pytest.mark.seeds(release=[*range(1, 5), 551518232], soak=range(5, 100))
def test_far_members_and_slow_disks_keep_the_rate(seed):
    assert search(seed, 3, pager=True, uneven=True, slow_disks=True) == []


def replicas_count_only_their_own_starts(patch):
    within_period = StartLog._within_period

    def own(self, cells, rate):
        return within_period(self, [cell for cell in cells if cell.author == self._name], rate)

    patch.setattr(StartLog, "_within_period", own)


def a_takeover_counts_no_start(patch):
    decide = RateGate._decide

    def decide_without_record(self, run):
        with pytest.MonkeyPatch.context() as inner:
            if run.task in self._inherited:
                inner.setattr(StartLog, "add", lambda *_: None)
            decide(self, run)

    patch.setattr(RateGate, "_decide", decide_without_record)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plant", "program"), [(replicas_count_only_their_own_starts, 4), (a_takeover_counts_no_start, 4)]
)
def test_an_early_start_is_caught(plant, program, catch, bug_patch):
    def is_crash_at_a_start(plan, point):
        return point.place is Place.STATEMENT and plan.first.kind is Kind.CRASH

    def shows_bug(seed):
        subject = Subject.draw(seed, members="abc", pager=True)
        trials = subject.trials_where(is_crash_at_a_start, 3)
        return any(finding.kind == "rate" for trial in trials for finding in subject.findings(trial))

    plant(bug_patch)
    catch(program, shows_bug)
