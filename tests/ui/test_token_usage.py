"""Token usage in the dashboard, in Chromium against a real replica."""

import pytest
from tests.ui.dashboard import HTML
from tests.ui.processes import DashboardReplicas

pytestmark = pytest.mark.slow


def test_the_page_of_a_task_shows_its_tokens_by_model(page, expect, tmp_path):
    with DashboardReplicas(tmp_path, "usage_bot.py") as replicas:
        replicas.start("a")
        task = replicas.call("/submit", {"kind": "job", "key": "1", "payload": ["large", HTML, "large"]})["task"]
        page.goto(f"{replicas.dashboards['a']}#/tasks/{task}")
        cells = page.get_by_role("region", name="Tokens by model").locator("td")
        expect(cells).to_have_text(["large", "2,400", "2,000", "68", HTML, "1,200", "1,000", "34"])
        assert page.locator("main img, main b").count() == 0
        assert page.problems == []
