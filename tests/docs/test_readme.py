"""Runs the agent and the commands of the README. Only the addresses are replaced, by free ports."""

import json
import re
import shlex
import subprocess
from pathlib import Path

import pytest
from tests.docs.pages import blocks, commands
from tests.processes import Replicas
from tests.release.program import CURRENT

README = blocks(Path(__file__).resolve().parents[2] / "README.md")
PREFIX = ".venv/bin/actonce "
WAIT_S = 120


@pytest.mark.slow
def test_three_replicas_of_the_chat_agent_answer_once(tmp_path):
    language, agent = README[0]
    assert language == "python"
    (tmp_path / "bot.py").write_text(agent)
    lines = [line for _, block in README for line in commands(block) if line.startswith(PREFIX)]
    addresses = {}
    printed = []
    with Replicas(tmp_path) as replicas:
        for line in lines:
            localized = re.sub(r"127\.0\.0\.1:74\d\d", lambda found: addresses.get(found[0], "127.0.0.1:0"), line)
            words = shlex.split(localized.removeprefix(PREFIX))
            if started := re.search(r" run .*--name (\w+) --listen (\S+)", line):
                replicas.run(words)
                addresses[started[2]] = replicas.addresses[started[1]]
            else:
                command = [*CURRENT.command, *words]
                printed.append(subprocess.check_output(command, env=CURRENT.environment(), text=True, timeout=WAIT_S))
    assert len(addresses) == len(printed) == 3
    assert all(output.count("You said: hello") == 1 for output in printed), printed
    replies = (tmp_path / "replies.jsonl").read_text().splitlines()
    assert [json.loads(reply)["body"] for reply in replies] == [{"chat": "ada", "text": "You said: hello"}]
