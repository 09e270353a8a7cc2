"""Attributes and calls in the dashboard, in Chromium against a real replica."""

import json

import pytest
from tests.ui.processes import DashboardReplicas
from tests.ui.test_dashboard import HTML

pytestmark = pytest.mark.slow

UNRULY = f"{HTML}\x1b[31m\nstage=paid\u202e"


@pytest.fixture
def replicas(tmp_path):
    with DashboardReplicas(tmp_path, "attribute_bot.py") as replicas:
        replicas.start("a")
        yield replicas


def submit(replicas, kind, key, **attributes):
    return replicas.call("/submit", {"kind": kind, "key": key, "payload": None, "attributes": attributes})["task"]


def test_the_page_of_a_task_follows_its_attributes_and_shows_them_as_text(page, expect, replicas):
    cart = submit(replicas, "cart", "1", note=UNRULY, id=2**62 + 1)
    page.goto(f"{replicas.dashboards['a']}#/tasks/{cart}")
    values = page.get_by_role("region", name="Attributes").locator("dd")
    expect(values).to_have_text([str(2**62 + 1), json.dumps(UNRULY), "0"])
    replicas.call("/call", {"task": cart, "name": "add", "key": "1", "value": 3, "wait": 60})
    expect(values.last).to_have_text("3")
    assert page.locator("main img, main b").count() == 0
    assert page.problems == []
