"""The pytest plugin is declared, and costs a project that does not use it next to nothing."""

import importlib
import subprocess
import sys
import tomllib

import pytest
from tests.release.program import CURRENT, ROOT


def modules_after(statement):
    command = [sys.executable, "-c", f"import sys; {statement}; print(*sys.modules)"]
    done = subprocess.run(command, env=CURRENT.environment(), capture_output=True, text=True, timeout=120, check=True)
    return set(done.stdout.split())


def test_the_entry_point_names_the_module_with_the_fixture():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert importlib.import_module(project["entry-points"]["pytest11"]["actonce"]).run_agent


def test_the_plugin_loads_no_runtime():
    loaded = modules_after("import actonce.pytest_plugin")
    assert loaded.isdisjoint({"actonce.testing", "actonce.engine", "actonce_crdt", "anyio", "httpx"})


def test_the_harness_needs_no_pytest():
    assert "pytest" not in modules_after("import actonce, actonce.testing")


STAMPS = """
import time
from actonce import Agent

def test_stamp(run_agent):
    agent = Agent("shop")
    agent.task("stamp")(lambda ctx, payload: time.time())
    assert run_agent(agent, strict=True).submit("stamp").result()
"""


@pytest.mark.slow
def test_pytest_lists_the_detectors_warnings_of_a_test_that_passes(tmp_path):
    (tmp_path / "test_stamp.py").write_text(STAMPS)
    command = [sys.executable, "-m", "pytest", "-W", "error", "-p", "actonce.pytest_plugin"]
    variables = CURRENT.environment() | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=120, check=True)
    assert "\ntest_stamp.py:7 reads the clock outside a step" in done.stdout
