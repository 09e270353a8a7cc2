"""The rule that chooses the gate's cases."""

import subprocess
import sys
from pathlib import Path

import pytest
from tests.plugins.costs import record_durations
from tests.plugins.gate import CHEAP_S, CHEAPEST_CASE_S_MAX, choose

ROOT = Path(__file__).resolve().parents[2]
COSTLY_S = CHEAPEST_CASE_S_MAX + 1
SUITE = """
import pytest

def crash(): ...
def cut(): ...

@pytest.mark.parametrize("size", [1, 2])
@pytest.mark.parametrize("scenario", [crash, cut])
def test_scenario(scenario, size): ...

@pytest.mark.parametrize("plant", [crash, cut])
def test_bug(plant, bug_patch): ...

@pytest.mark.promise("It holds")
@pytest.mark.seeds(slow=[1, 2], release=[3])
def test_promise(seed): ...
"""


@pytest.mark.parametrize(
    ("seconds", "expected"),
    [
        pytest.param({"a": 0.0, "b": CHEAP_S / 2, "c": CHEAP_S}, "ab", id="every cheap case"),
        pytest.param({"a": CHEAPEST_CASE_S_MAX, "b": CHEAP_S}, "b", id="otherwise the cheapest"),
        pytest.param({"a": COSTLY_S}, "", id="unless it is too costly"),
        pytest.param({"a": CHEAP_S, "b": COSTLY_S, "c": None}, "ac", id="a new case displaces none"),
    ],
)
def test_the_gate_chooses_by_time(seconds, expected):
    assert choose(seconds) == set(expected)


@pytest.mark.slow
def test_the_gate_has_a_case_of_each_scenario_and_each_promise_but_not_of_each_bug(tmp_path, monkeypatch):
    def collected(marks):
        command = [sys.executable, "-P", "-m", "pytest", "-p", "xdist.plugin", "-p", "tests.conftest", "-m", marks]
        lines = subprocess.check_output([*command, "--collect-only", "-q"], cwd=tmp_path, text=True).splitlines()
        return [line for line in lines if "::" in line]

    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n slow\n soak\n")
    (tmp_path / "tests").mkdir()
    (tmp_path / "test_a.py").write_text(SUITE)
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    record_durations(tmp_path, {case: COSTLY_S if "promise" in case else CHEAP_S for case in collected("gate")})
    chosen = [case.partition("::test_")[2] for case in collected("gate")]
    assert chosen == ["scenario[crash-1]", "scenario[cut-1]", "bug[crash]", "promise[1]", "promise[2]"]
