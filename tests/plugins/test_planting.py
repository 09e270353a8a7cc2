"""`--without-bugs`, on a small suite in a process of its own."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
SUITE = """
import pytest

STATE = {"copies": 1}

def check(limit):
    assert STATE["copies"] <= limit, f"{STATE['copies']} copies"

def test_sound(bug_patch):
    bug_patch.setitem(STATE, "copies", 2)
    with pytest.raises(AssertionError):
        check(1)

@pytest.mark.soak
def test_seeded(bug_patch, catch):
    bug_patch.setitem(STATE, "copies", 2)
    catch(1, lambda seed: STATE["copies"] > seed)

def test_vacuous(bug_patch):
    bug_patch.setitem(STATE, "copies", 2)
    with pytest.raises(AssertionError):
        check(0)

def test_other_finding(bug_patch):
    bug_patch.setitem(STATE, "copies", 2)
    with pytest.raises(AssertionError, match="^2 copies"):
        check(0)

def test_broken_scenario(bug_patch):
    bug_patch.setitem(STATE, "copies", 2)
    check(2 * (STATE["copies"] - 1))

def test_planted_otherwise(monkeypatch): ...

def test_plain(monkeypatch): ...
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("option", "passed", "failed"),
    [
        ("-msoak or not soak", "sound seeded vacuous other_finding broken_scenario plain", "planted_otherwise"),
        ("--without-bugs", "sound seeded", "vacuous other_finding broken_scenario"),
    ],
)
def test_only_a_sound_test_of_a_bug_passes_both_ways(option, passed, failed, tmp_path):
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n slow\n soak\n")
    (tmp_path / "test_a.py").write_text(SUITE)
    command = [sys.executable, "-m", "pytest", "-p", "xdist.plugin", "-p", "tests.conftest", "-v", option]
    variables = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False)
    assert re.findall(r"::test_(\w+) PASSED", done.stdout) == passed.split(), done.stdout + done.stderr
    assert re.findall(r"::test_(\w+) FAILED", done.stdout) == failed.split()
