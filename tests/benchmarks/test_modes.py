"""The demos and benchmarks run the agent that the README teaches."""

import re

from benchmarks.turns.systems import ROOT

from actonce.lab.demo.chat.agent import agent as chat_agent

FOLDERS = ("benchmarks", "runtime/actonce/lab/bench", "runtime/actonce/lab/demo")


def test_every_agent_is_declared_exact_and_pausing():
    files = [file for folder in FOLDERS for file in (ROOT / folder).rglob("*.py")]
    agents = [(file, line) for file in files for line in re.findall(r"= Agent\(.*", file.read_text())]
    assert agents
    assert [(file, line) for file, line in agents if 'replay="exact", on_doubt="pause"' not in line] == []


def test_the_readmes_demo_is_also_guarded():
    assert {chat_agent.tasks[kind].guard for kind in ("reply", "assist", "remind")} == {"majority"}
