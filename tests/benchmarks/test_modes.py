"""The demos and benchmarks run the agent that the README teaches, unless another option is their subject."""

import re

from benchmarks.turns.systems import ROOT

from actonce.lab.demo.chat.agent import agent as chat_agent

FOLDERS = ("benchmarks", "runtime/actonce/lab/bench", "runtime/actonce/lab/demo")
WITH_OPTIONS = {
    # These compare the guards, or need both sides of a partition.
    "benchmarks/regions.py",
    "benchmarks/turns/cluster/actonce_worker.py",
    "benchmarks/turns/counts.py",
    "runtime/actonce/lab/bench/convergence.py",
    "runtime/actonce/lab/bench/worker.py",
    # The fault lab gives this one a feed without a lookup, and has no operator to resolve a doubt.
    "runtime/actonce/lab/bench/agent.py",
}


def test_only_the_listed_programs_give_their_agents_options():
    files = [file for folder in FOLDERS for file in (ROOT / folder).rglob("*.py")]
    found = {str(file.relative_to(ROOT)) for file in files if re.search(r"= Agent\([^)]*,", file.read_text())}
    assert found == WITH_OPTIONS


def test_the_readmes_demo_is_guarded():
    assert {chat_agent.tasks[kind].guard for kind in ("reply", "assist", "remind")} == {"majority"}
