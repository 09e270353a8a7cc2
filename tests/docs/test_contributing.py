"""Runs the example of the guide for contributors, and looks for the files that the guide names."""

import json
import re
import sys
import textwrap
from pathlib import Path

import pytest
from tests.runtime.harness import Lab, run

from actonce import Agent
from actonce.server.http import routes
from actonce.server.http.api import HttpApi
from actonce_transports import HttpRequest

ROOT = Path(__file__).resolve().parents[2]
GUIDE = (ROOT / ".github" / "CONTRIBUTING.md").read_text(encoding="utf-8")
FOLDERS = ("", "runtime/actonce", "runtime/actonce/server/http", "crdt/actonce_crdt", "tests/release")
"""The guide's paths begin in one of these."""


@pytest.fixture
def table(tmp_path, monkeypatch):
    """The route table after the example has been saved as a new module of `routes`."""
    [example] = re.findall(r"```python\n(.*?) *```", GUIDE, re.DOTALL)
    (tmp_path / "example.py").write_text(textwrap.dedent(example))
    monkeypatch.setattr(routes, "__path__", [*routes.__path__, str(tmp_path)])
    yield routes.load_table()
    del sys.modules[routes.example.__name__], routes.example


def test_the_example_route_answers_as_a_new_module(table):
    async def scenario():
        lab = Lab(Agent("shop"), "a")
        await lab.form()
        api = HttpApi(lab.engine("a"), table=table)

        async def report_gone(*names):
            headers = {"content-type": "application/json", "host": "127.0.0.1"}
            response = await api(HttpRequest("POST", "/gone", {}, headers, json.dumps({"names": names}).encode(), True))
            return response.status, json.loads(response.body)

        status, answer = await report_gone()
        assert (status, answer["mesh_version"]) == (200, lab.engine("a").ledger.mesh_version)
        status, answer = await report_gone("z")
        assert status == 404
        assert "no replica 'z' is known" in answer["error"]

    run(scenario)


def test_each_file_that_the_guide_names_exists():
    names = set(re.findall(r"`([a-z_/]+\.(?:py|json))`", GUIDE))
    assert names
    assert {name for name in names if not any((ROOT / folder / name).exists() for folder in FOLDERS)} == set()
