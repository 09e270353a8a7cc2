"""The search's oracle is independent, accepts right histories, and notices each kind of wrong evidence."""

import copy
import subprocess
import sys
from pathlib import Path

import pytest
from tests.runtime.harness import run
from tests.simulation.history.search.mesh import Mesh
from tests.simulation.history.search.oracle import judge
from tests.simulation.history.search.services import ServiceSink
from tests.simulation.history.search.trials import Subject, search

ROOT = Path(__file__).parents[3]
FORGERIES = {
    "posts": lambda evidence: evidence.posts.append("sorry"),
    "effects": lambda evidence: evidence.effects.append("refund"),
    "children": lambda evidence: evidence.children.add("refund"),
    "hooks": lambda evidence: evidence.hooks.add("turn0:error"),
    "results": lambda evidence: evidence.results["turn0"].append((True, "sorry")),
    "cancellations": lambda evidence: evidence.results["target0"].append((False, "stopped")),
    "schedules": lambda evidence: evidence.replicas["a"].schedules.update(daily="refund"),
    "shared memory": lambda evidence: evidence.replicas["a"].shared.update(state="refunded"),
    "conversation memory": lambda evidence: evidence.replicas["a"].conversation.update(state="refunded"),
    "common memory": lambda evidence: evidence.replicas["a"].common["log"].pop(),
    "replicas differ": lambda evidence: evidence.replicas.update(b=None),
}


def output_of(code):
    return subprocess.check_output([sys.executable, "-c", code], cwd=ROOT, text=True).strip()


def test_the_oracle_imports_nothing_of_the_runtime():
    modules = output_of("import sys, tests.simulation.history.search.oracle; print(*sys.modules)").split()
    assert [name for name in modules if name.startswith("actonce")] == []


@pytest.mark.seeds(quick=[4], soak=range(5, 100))
def test_a_run_without_faults_is_accepted(seed):
    assert search(seed, 0) == []


@pytest.mark.seeds(quick=[1], soak=range(2, 100))
def test_crashes_of_a_lone_replica_are_accepted(seed):
    assert search(seed, 6, voters=1) == []


def test_the_oracle_names_each_kind_of_forged_evidence():
    subjects = (Subject(seed, voters=1) for seed in range(1, 100))
    subject = next(subject for subject in subjects if subject.program.targets)

    async def play():
        mesh = Mesh(subject.seed, subject.program, subject.setup, lambda point: None)
        assert await mesh.play()
        return mesh.evidence

    evidence = run(play)
    assert judge(subject.program, evidence) == []
    for kind, forge in FORGERIES.items():
        forged = copy.deepcopy(evidence)
        forge(forged)
        assert [difference.kind for difference in judge(subject.program, forged)] == [kind]


@pytest.mark.slow
def test_a_lookup_that_misses_a_post_is_caught(catch, bug_patch):
    async def find_nothing(sink, key):
        return None

    bug_patch.setattr(ServiceSink, "lookup", find_nothing)
    catch(2, lambda seed: search(seed, voters=1))


@pytest.mark.slow
def test_forked_trials_equal_trials_in_one_process():
    code = """
from tests.simulation.history.search.forking import forked_trials
from tests.simulation.history.search.trials import Subject

subject = Subject(4, voters=3)
plans = subject.plans(3)
print(forked_trials(subject, plans) == subject.trials(plans))
"""
    assert output_of(code) == "True"
