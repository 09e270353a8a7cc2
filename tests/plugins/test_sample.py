"""The mark `sample`, on a small suite in a process of its own."""

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
SUITE = """
import pytest

@pytest.mark.parametrize("letter", set("abcdefghij"))
def test_quick(letter): ...

@pytest.mark.slow
def test_long(): ...

@pytest.mark.soak
def test_endless(): ...
"""


@pytest.mark.slow
def test_the_sample_and_the_rest_hold_each_quick_test_once_in_any_order(tmp_path, monkeypatch):
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n slow\n soak\n")
    (tmp_path / "test_a.py").write_text(SUITE)
    (tmp_path / "test_b.py").write_text("def test_alone(): ...")
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")

    def collected(marks, hash_seed):
        monkeypatch.setenv("PYTHONHASHSEED", hash_seed)
        command = [sys.executable, "-m", "pytest", "-p", "xdist.plugin", "-p", "tests.conftest", "--collect-only", "-q"]
        lines = subprocess.check_output([*command, "-m", marks], cwd=tmp_path, text=True).splitlines()
        return sorted(line.partition("::test_")[2] for line in lines if "::" in line)

    assert collected("sample", "1") == ["alone", "quick[a]", "quick[i]"]
    assert collected("not sample and not slow", "2") == [f"quick[{letter}]" for letter in "bcdefghj"]
