"""`--costs` and `--record-durations`, on a small suite in a process of its own."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

BUSY = """
import subprocess, sys, pytest

@pytest.mark.slow
def test_busy():
    subprocess.run([sys.executable, "-c", "import time\\nwhile time.process_time() < 0.5: pass"])
    assert False
"""


@pytest.mark.slow
def test_a_failed_test_in_a_worker_is_charged_for_its_child(tmp_path, monkeypatch):
    (tmp_path / "test_busy.py").write_text(BUSY)
    (tmp_path / "test_idle.py").write_text("def test_idle(): ...")
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).resolve().parents[2]))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    command = [sys.executable, "-m", "pytest", "-p", "xdist.plugin", "-p", "tests.plugins.costs", "-n1", "--costs=1"]
    printed = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False).stdout
    [(seconds, file)] = re.findall(r"(\S+) s CPU  (\S+)", printed.partition("longest waits")[0])
    assert file == "test_busy.py"
    assert float(seconds) >= 0.5


@pytest.mark.slow
def test_only_the_cases_that_pass_are_recorded_and_the_other_records_stay(tmp_path, monkeypatch):
    (tmp_path / "test_busy.py").write_text(f"{BUSY}\ndef test_idle(): ...")
    (tmp_path / "tests").mkdir()
    durations = tmp_path / "tests/durations.json"
    durations.write_text(json.dumps({"test_busy.py": {"test_busy": 7, "test_idle": 9}, "test_gone.py": {"test": 1}}))
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).resolve().parents[2]))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    command = [sys.executable, "-P", "-m", "pytest", "-p", "xdist.plugin", "-p", "tests.plugins.costs", "-n1"]
    subprocess.run([*command, "--record-durations=."], cwd=tmp_path, capture_output=True, check=False)
    assert json.loads(durations.read_text()) == {
        "test_busy.py": {"test_busy": 7, "test_idle": pytest.approx(0, abs=0.4)}
    }
