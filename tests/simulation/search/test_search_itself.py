"""The search's oracle is independent, accepts right histories, and notices each kind of wrong evidence."""

import copy
import subprocess
import sys
from pathlib import Path

import pytest
from tests.simulation.search.evidence import KEY_PREFIX, Action, Cancellation, Evidence, Hook
from tests.simulation.search.promises import check_undoing
from tests.simulation.search.trials import Subject

ROOT = Path(__file__).parents[3]
FORGERIES = {
    "posts": lambda evidence: evidence.actions.append(Action("sorry", "k", True, 0, 0)),
    "effects": lambda evidence: evidence.actions.append(Action("refund", "k", False, 0, 0)),
    "children": lambda evidence: evidence.children.add("refund"),
    "false failure": lambda evidence: evidence.false_failures.append("refund"),
    "false answer": lambda evidence: setattr(evidence, "cancellation", Cancellation("turn0", "a", "failed", 0)),
    "invoices": lambda evidence: evidence.invoices.update(turn0=1, turn1=1),
    "results": lambda evidence: evidence.results["turn0"].append((True, "sorry")),
    "cancellations": lambda evidence: evidence.results["target0"].append((True, "stopped")),
    "schedules": lambda evidence: evidence.replicas["a"].schedules.update(daily="refund"),
    "shared memory": lambda evidence: evidence.replicas["a"].shared.update(state="refunded"),
    "conversation memory": lambda evidence: evidence.replicas["a"].conversation.update(state="refunded"),
    "common memory": lambda evidence: evidence.replicas["a"].common["log"].pop(),
    "replicas differ": lambda evidence: evidence.replicas.update(b=None),
}


def output_of(code):
    return subprocess.check_output([sys.executable, "-c", code], cwd=ROOT, text=True).strip()


def test_the_oracle_imports_nothing_of_the_runtime():
    modules = output_of("import sys, tests.simulation.search.oracle; print(*sys.modules)").split()
    assert [name for name in modules if name.startswith("actonce")] == []


@pytest.fixture(scope="module")
def subject():
    """A program whose first turn acts, cancels a task that has a hook, and succeeds."""
    return Subject.draw(7, members="a")


def kinds_after(subject, *forgeries):
    """Forge the evidence of the trial without faults, and return the kinds of its findings."""
    trial = copy.deepcopy(subject.without_faults)
    for forge in forgeries:
        forge(trial.evidence)
    return {finding.kind for finding in subject.findings(trial)}


def test_each_kind_of_forged_evidence_is_named(subject):
    assert kinds_after(subject) == set()
    for kind, forge in FORGERIES.items():
        assert kinds_after(subject, forge) == {kind}


def test_a_race_whose_child_ends_otherwise_than_its_parent_was_told_is_named():
    subject = Subject.draw(7, members="a", slow_disks=True)
    assert kinds_after(subject) == set()
    forged = {"race0": [(True, ["booking", "cancelled"])], "child of race0": [(True, "booked")]}
    assert kinds_after(subject, lambda evidence: evidence.results.update(forged)) == {"false answer"}


def test_each_failure_needs_one_hook(subject):
    hook = Hook("turn/turn0", "turn0:error", (), 0)
    assert "missing hook" in kinds_after(subject, lambda evidence: evidence.hooks.clear())
    assert "needless hook" in kinds_after(subject, lambda evidence: evidence.hooks.update(other=hook))


@pytest.mark.parametrize(
    ("is_listed", "at", "kinds"),
    [(True, 1, ["action after the hook"]), (True, 3, ["early hook"]), (True, 5, []), (False, 5, ["hidden action"])],
)
def test_a_hook_must_follow_each_action_and_know_it(is_listed, at, kinds):
    booking = Action("book", "turn/turn0/#1", is_post=True, sent_at=2, at=4)
    hook = Hook("turn/turn0", "turn0:cancelled", (KEY_PREFIX + booking.key,) if is_listed else (), at)
    assert [one.kind for one in check_undoing(Evidence(actions=[booking], hooks={"hook": hook}))] == kinds


@pytest.mark.slow
def test_forked_trials_equal_trials_in_one_process():
    code = """
from tests.simulation.search.forking import forked_trials
from tests.simulation.search.trials import Subject

subject = Subject.draw(3)
plans = subject.plans(2)
print(forked_trials(subject, plans) == {number: subject.trial(plan) for number, plan in plans.items()})
"""
    assert output_of(code) == "True"
