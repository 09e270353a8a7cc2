"""The manual's recipe for Sentry, with the real SDK and a model that fails."""

import json
import subprocess
import sys

import pytest
from tests.marks import require
from tests.release.program import CURRENT, ROOT

pytestmark = pytest.mark.slow

TEXT = "my diagnosis is private"


def test_a_failed_turn_makes_one_event_with_its_user_and_without_its_text():
    require("sentry_sdk")
    require("openai")
    command = [sys.executable, "-m", "tests.integrations.hooks.sentry_app"]
    ended = subprocess.run(
        command, input=TEXT, cwd=ROOT, env=CURRENT.environment(), capture_output=True, text=True, timeout=300
    )
    assert ended.returncode == 0, ended.stderr
    found = json.loads(ended.stdout)
    assert found["calls"].count("sync") == 4
    assert found["calls"].count("patient") > 50
    assert "diagnosis" not in json.dumps(found["sent"])

    events = [json.loads(item["body"]) for item in found["sent"] if item["type"] == "event"]
    errors = [event["exception"]["values"][-1] for event in events]
    assert sorted(
        (event["tags"]["task"], event.get("user", {}).get("id"), error["type"])
        for event, error in zip(events, errors, strict=True)
    ) == [
        ("named/lea", "lea", "ValueError"),
        ("named/max", "max", "ValueError"),
        ("patient/5", "ida", "InternalServerError"),
        ("reply/0", "ada", "InternalServerError"),
        ("reply/1", "ada", "InternalServerError"),
        ("reply/room", None, "InternalServerError"),
        ("slow/3", "eve", "TimeoutError"),
        ("sync/2", "bob", "InternalServerError"),
    ]
    for error in errors:
        if error["type"] == "InternalServerError":
            assert "ask" in [frame["function"] for frame in error["stacktrace"]["frames"]]
