"""An outage with a kill and a deploy in it, while people regenerate or stop. `crowd.py` also runs it from the shell."""

import pytest
from tests.runtime.harness import run
from tests.simulation.outages.crowd import Crowd

from actonce.features.chats.replacements import Replacements
from actonce.model import outages
from actonce.tasks import executor

pytestmark = pytest.mark.slow


def play(*, people=24, outage_s=300, retry_for="2h", **options):
    return run(Crowd(people=people, outage_s=outage_s, retry_for=retry_for, **options).play)


@pytest.mark.seeds(slow=[1], soak=range(2, 20))
@pytest.mark.parametrize("guard", ["available", "majority"])
def test_with_retry_for_every_remaining_turn_is_answered_once_and_soon(seed, guard):
    crowd = play(seed=seed, guard=guard)
    print(crowd.figures())
    assert crowd.violations() == []
    assert crowd.orders.total() == len(crowd.people) - len(crowd.stopped) > 0


@pytest.mark.seeds(slow=[1], soak=range(2, 20))
def test_without_retry_for_the_runbook_doubles_nothing(seed):
    crowd = play(seed=seed, retry_for=None, outage_s=150)
    assert crowd.violations() == []
    assert crowd.retried
    assert crowd.regenerated


@pytest.mark.soak
@pytest.mark.parametrize("retry_for", ["2h", None])
def test_two_thousand_turns_meet_an_outage_of_an_hour(retry_for):
    crowd = play(people=2000, outage_s=3600, retry_for=retry_for)
    print(crowd.figures())
    assert crowd.violations() == []


def count_every_attempt(monkeypatch):
    monkeypatch.setattr(executor, "counted_attempts", lambda state: state.attempts)


def keep_the_quick_backoff(monkeypatch):
    monkeypatch.setattr(outages, "SLOW_WAIT_S", 20.0)


def spread_over_minutes(monkeypatch):
    monkeypatch.setattr(outages, "SPREAD_S", 110.0)


def ignore_retry_after(monkeypatch):
    monkeypatch.setattr("actonce.core.outage_errors.retry_after_s", lambda headers, wall_s: None)


def keep_replaced_turns(monkeypatch):
    monkeypatch.setattr(Replacements, "replace", lambda self, task: None)
    monkeypatch.setattr(Replacements, "is_replaced", lambda self, task: False)
    monkeypatch.setattr(Replacements, "is_continued", lambda self, task: False)


def retry_continued_turns(monkeypatch):
    monkeypatch.setattr(Replacements, "is_continued", lambda self, task: False)


@pytest.mark.parametrize(
    ("plant", "retry_for", "violation"),
    [
        (count_every_attempt, "2h", "need an operator"),
        (keep_the_quick_backoff, "2h", "twice in a minute"),
        (spread_over_minutes, "2h", "answered late"),
        (ignore_retry_after, "2h", "before Retry-After"),
        (keep_replaced_turns, None, "has 2 orders"),
        (retry_continued_turns, None, "has 2 orders"),
    ],
)
def test_a_planted_bug_is_caught(plant, retry_for, violation, bug_patch):
    plant(bug_patch)
    assert any(violation in one for one in play(retry_for=retry_for, outage_s=150).violations())
