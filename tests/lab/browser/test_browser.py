"""The browser module: its cases in Node.js, and a short run of the trial in Chromium."""

import asyncio
import os
import shutil
import subprocess
from pathlib import Path

import pytest
from tests.docs.pages import DOCS, blocks
from tests.lab.browser import trial
from tests.lab.browser.trial import Answer
from tests.marks import others_soak
from tests.processes import Replicas

from actonce import SyncClient

HERE = Path(__file__).parent
SECRET = b"a secret that is long enough for a mesh"

pytestmark = pytest.mark.slow


def require(*variables):
    """Without a program the test is skipped, or fails in CI unless its variable excuses that."""
    for variable, name in trial.missing_programs().items():
        if not variables or variable in variables:
            is_expected = os.environ.get("CI") and not os.environ.get(variable)
            (pytest.fail if is_expected else pytest.skip)(f"this test needs {name}")


@pytest.mark.parametrize("sdk", others_soak(["6", "7"], but=["7"]))
def test_the_module_with_the_sdks_own_chat(sdk, tmp_path):
    require("ACTONCE_WITHOUT_NODE")
    shutil.copy(HERE / "module_agent.py", tmp_path / "bot.py")
    (tmp_path / "secret").touch(0o600)
    (tmp_path / "secret").write_bytes(SECRET)
    example = next(block for _, block in blocks(DOCS / "howto" / "chat-clients.md") if "bot.answer(" in block)
    with Replicas(tmp_path) as replicas:
        replicas.start("a", "--secret-file=secret")
        address = replicas.addresses["a"]
        with SyncClient([address], secret=SECRET) as client:
            token = client.user_token("reply", "ada")
        variables = {"SDK": sdk, "REPLICA": f"http://{address}", "TOKEN": token, "EXAMPLE": example}
        command = ["node", "--test", "--test-force-exit", HERE / "module_cases.cjs"]
        subprocess.run(command, env=os.environ | variables, check=True, timeout=600)


@pytest.mark.soak
def test_answers_survive_each_fault(tmp_path):
    require()
    answers = trial.plan(len(trial.FAULTS), seed=1)
    asyncio.run(trial.run(answers, tmp_path, sdk=7))
    assert [answer for answer in answers if answer.faults] == []


@pytest.mark.parametrize(
    ("plant", "victim", "fault"),
    [
        ("doubles", "running", "the page showed doubled or foreign text"),
        pytest.param("gives-up", "serving", "the page showed an error", marks=pytest.mark.soak),
        pytest.param("reorders", "serving", "2 orders were made instead of 1", marks=pytest.mark.soak),
    ],
)
def test_a_planted_bug_is_caught(plant, victim, fault, tmp_path, bug_patch):
    require()
    options = {}
    bug_patch.setitem(options, "plant", plant)
    answers = [Answer("buy 0", "kill", victim, after_words=22 if plant == "reorders" else 2)]
    asyncio.run(trial.run(answers, tmp_path, **options))
    assert any(found.startswith(fault) for found in answers[0].faults), answers[0].faults
