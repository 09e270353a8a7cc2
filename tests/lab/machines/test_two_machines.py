"""The guide for two machines: its agent, its trial on real processes, and the verdict of that trial."""

import json
import re
import runpy
import shlex
import subprocess
import sys
from dataclasses import replace

import pytest
from tests.lab.__main__ import NOT_RUN
from tests.lab.machines import guide
from tests.lab.support import ROOT
from tests.marks import require

from actonce.lab.demo.feed import Post


def post(**body):
    return Post(id=1, key=None, body=body, fence=None, at=0)


def digest(minute, notes="- Remember 1\n"):
    return post(digest=f"2030-01-07T08:0{minute}:00Z", notes=notes)


REPLY = post(text="You said: Remember 1")


def test_the_agent_is_short_and_answers_like_the_example_that_it_extends(run_agent, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("OPENAI_API_KEY", raising=False)
    bot = run_agent(runpy.run_path(str(guide.EXAMPLE))["agent"])
    bot.submit("reply", {"text": "hello"})
    bot.crash(at="during post room")
    bot.submit("reply", {"text": "Remember the milk"})
    assert bot.posts("room") == [{"text": "You said: hello"}, {"text": "You said: Remember the milk"}]
    assert bot.memory("NOTES.md") == "- Remember the milk\n"
    without_imports_and_tool = guide.CODE[guide.CODE.index("RELAY =") : guide.CODE.index('if "OPENAI_API_KEY"')]
    assert len(without_imports_and_tool.strip().splitlines()) <= 26


@pytest.mark.parametrize("text", ["openssl", "actonce status", "actonce memory", *map("--name {}".format, guide.NAMES)])
def test_the_page_has_exactly_one_of_each_command_that_the_trial_runs(text):
    assert "agent.secret" in guide.command(text)


@pytest.mark.slow
def test_the_tool_pays_once_through_a_lost_answer(run_agent, tmp_path, monkeypatch):
    async def model(ctx, messages):
        if messages[-1]["role"] == "tool":
            return {"content": "Paid."}
        return {"tool_calls": [{"id": "1", "function": {"name": "pay", "arguments": '{"invoice": 7, "cents": 500}'}}]}

    require("openai")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("OPENAI_API_KEY", "unused")
    example = runpy.run_path(str(guide.EXAMPLE))
    example["MODEL"]["client"] = model
    bot = run_agent(example["agent"])
    bot.lose_answer("post bank")
    kind, payload = shlex.split(re.search("actonce submit .*", guide.CODE)[0])[2:4]
    task = bot.submit(kind, json.loads(payload))
    bot.skip("5s")
    assert task.result() == "Paid."
    assert bot.posts("bank") == [{"invoice": 7, "cents": 500}]


@pytest.mark.parametrize(
    ("posts", "expected"),
    [
        ([digest(0)], "the reply 'You said: Remember 1' came 0 times"),
        ([REPLY, REPLY, digest(0)], "the reply 'You said: Remember 1' came 2 times"),
        ([REPLY], "no digest came"),
        ([REPLY, digest(0), digest(0)], "the digest '2030-01-07T08:00:00Z' came 2 times"),
        ([REPLY, digest(0), digest(2)], "no digest between"),
        ([REPLY, digest(0), digest(1, notes="")], "the note '- Remember 1' came 0 times"),
    ],
)
def test_the_verdict_finds_what_is_lost_or_doubled(posts, expected):
    (found,) = guide.violations(["Remember 1"], posts)
    assert found.startswith(expected)


def test_the_verdict_finds_an_exceeded_rate_limit():
    said = [str(number) for number in range(guide.LIMIT + 1)]
    *posts, last = digest(0, notes=""), *(post(text=f"You said: {text}") for text in said)
    assert guide.violations(said, [*posts, last]) == ["21 replies came within 10 s"]
    assert guide.violations(said, [*posts, replace(last, at=guide.WINDOW_S)]) == []


@pytest.mark.soak
def test_the_guide_runs_as_written_through_all_faults(tmp_path):
    command = [sys.executable, "-m", "tests.lab.machines", f"--folder={tmp_path}"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    if done.returncode == NOT_RUN:
        pytest.skip(done.stdout)
    assert done.returncode == 0, done.stdout + done.stderr
