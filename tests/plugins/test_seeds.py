"""`--seeds` and `--budget`, on a small suite in a process of its own."""

import shlex
import subprocess
import sys
from pathlib import Path

import pytest
from tests.plugins.seeds import batches, parse

ROOT = Path(__file__).resolve().parents[2]
SUITE = """
import pytest

@pytest.mark.seeds(quick=[1], slow=[2], release=[4], soak=[3])
def test_one(seed, bug_patch):
    assert seed != 8

@pytest.mark.seeds(slow=range(1, 3))
def test_batch(seeds): ...

@pytest.mark.soak
def test_bug(catch):
    catch(1, lambda seed: seed == 9)

def test_plain(): ...
"""


@pytest.fixture
def printed(tmp_path, monkeypatch):
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n slow\n soak\n")
    (tmp_path / "test_a.py").write_text(SUITE)
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")

    def printed(*arguments):
        command = [sys.executable, "-m", "pytest", "-p", "xdist.plugin", "-p", "tests.conftest", "-q", *arguments]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        return done.stdout + done.stderr

    return printed


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("", "one[1] plain"),
        ("-m slow", "one[2] batch[1-2]"),
        ("-m soak", "one[4] one[3] bug"),
        ("-m 'soak and not search'", "one[4] bug"),
        ("--without-bugs", "one[1] one[2] one[4] one[3]"),
        ("--seeds 5-6", "one[5] one[6] batch[5-6] bug"),
    ],
)
def test_each_tier_has_its_seeds(arguments, expected, printed):
    lines = printed("--collect-only", *shlex.split(arguments)).splitlines()
    assert [line.partition("::test_")[2] for line in lines if "::" in line] == expected.split()


@pytest.mark.slow
def test_a_failure_says_how_to_repeat_it(printed):
    output = printed("--seeds", "7-9", "--budget", "600", "-n2")
    assert "2 failed, 3 passed" in output
    assert "seed 1 does not catch the planted bug; seed 9 does" in output
    [command] = (line for line in output.splitlines() if line.startswith("pytest "))
    assert "1 failed in" in printed(*shlex.split(command)[1:])


@pytest.mark.slow
def test_a_spent_budget_begins_no_further_case_and_the_seeds_choose_the_first(printed):
    output = printed("--seeds", "100-199", "--budget", "0", "-m", "seeds", "-rp")
    assert "\n1 passed" in output
    assert "test_one[100]" not in output


@pytest.mark.slow
@pytest.mark.parametrize(("text", "says"), [("1..5", "is neither a seed"), ("5-1", "ends before it begins")])
def test_bad_seeds_are_refused(text, says, printed):
    assert says in printed("--seeds", text)


@pytest.mark.parametrize(("text", "sizes"), [("0", [1]), ("1-99", [99]), ("7-167", [53, 54, 54])])
def test_batches_hold_every_seed_once(text, sizes):
    found = batches(parse(text))
    assert [len(batch) for batch in found] == sizes
    assert [seed for batch in found for seed in batch] == list(parse(text))
