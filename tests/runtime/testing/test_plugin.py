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


LOSES_A_CHANGE = """
from actonce import Agent
from actonce.engine.handler.context_calls import Calls

def test_stamp(run_agent):
    agent = Agent("shop")

    @agent.task("stamp")
    async def stamp(ctx, payload):
        ctx._backend.notify(Calls.rerun_would_stop, "its stamp cannot be stored", stops=False)

    run_agent(agent).submit("stamp", key=1).result()
"""


@pytest.mark.slow
def test_pytest_lists_the_warnings_about_replay_of_a_test_that_passes(tmp_path):
    (tmp_path / "test_stamp.py").write_text(LOSES_A_CHANGE)
    command = [sys.executable, "-m", "pytest", "-W", "error", "-p", "actonce.pytest_plugin"]
    variables = CURRENT.environment() | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=120, check=True)
    assert "\ntask stamp/1 will lose a change if it is replayed" in done.stdout
