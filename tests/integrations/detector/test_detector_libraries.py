"""The detector names real calls of HTTP and database libraries outside a step, also on an open connection."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
from tests.integrations.postgres import postgres
from tests.marks import require

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]
LIBRARIES = ("django", "greenlet", "openai", "opentelemetry.sdk", "psycopg", "requests", "sentry_sdk", "sqlalchemy")


def test_a_call_is_named_outside_a_step_and_nothing_else_is():
    for library in LIBRARIES:
        require(library)
    with postgres() as folder:
        command = [sys.executable, "-m", "tests.integrations.detector.detector_app", folder]
        ended = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=600)
    assert ended.returncode == 0, ended.stderr
    printed = json.loads(ended.stdout)
    assert {"/v1/traces", "/api/1/envelope/"} <= set(printed["seen"])
    assert len(printed["found"]) == 21

    for case, (in_step, outside) in printed["found"].items():
        assert (in_step, len(outside)) == ([], 1), case
        use = "a database" if re.search("psycopg|sqlalchemy|django", case) else "the network"
        place = re.match(rf"(.+):(\d+) uses {use} outside a step", outside[0])
        assert place, case
        line_above = (ROOT / place[1]).read_text().splitlines()[int(place[2]) - 2]
        assert line_above.strip() == "if is_wrong:", case
