"""The hooks of 0.5.0's manual for Django, SQLAlchemy and Sentry still cure what an app without them suffers from."""

import json
import subprocess
import sys
from pathlib import Path

import pytest
from tests.integrations.postgres import postgres
from tests.integrations.recipes_app import TASKS
from tests.marks import require

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def socket():
    require("psycopg")
    with postgres() as folder:
        yield folder


def run(folder, app, recipe, *more):
    command = [sys.executable, "-m", "tests.integrations.recipes_app", app, recipe, str(folder / recipe), *more]
    ended = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, timeout=300)
    assert ended.returncode == 0, ended.stderr
    return json.loads(ended.stdout)


@pytest.mark.soak
def test_django_survives_dropped_connections(tmp_path, socket):
    require("django")
    assert run(tmp_path, "django", "without", socket)["async"].count(1) == 0
    assert run(tmp_path, "django", "with", socket) == dict.fromkeys(("sync", "thread", "async"), [1] * TASKS)


@pytest.mark.soak
def test_sqlalchemy_commits_each_step_or_fails_it(tmp_path, socket):
    require("sqlalchemy")
    assert "failed" in str(run(tmp_path, "sqlalchemy", "without", socket)["later"])
    found = run(tmp_path, "sqlalchemy", "with", socket)
    assert "UniqueViolation" in found["twice"], "only the commit fails"
    assert "CheckViolation" in found["invalid"]
    assert [found["first"], *found["later"]] == found["rows"] == list(range(TASKS))


def test_sentry_files_no_failure_under_another_user(tmp_path):
    require("sentry_sdk")
    assert any(user not in (error, None) for error, user in run(tmp_path, "sentry", "without"))
    events = run(tmp_path, "sentry", "with")
    assert sorted(event for event in events if event[1]) == [[user, user] for user in ("ada", "bob", "eve", "kim")]
