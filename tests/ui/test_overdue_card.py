"""The overview names why tasks wait to start."""

import pytest
from tests.ui.dashboard import FITS, HTML, KEY, assert_only_text

pytestmark = pytest.mark.slow


def test_a_turn_behind_an_approval_is_listed_without_a_warning_until_it_starts(page, expect, replicas):
    replicas.start("a")
    replicas.submit("assistant", "1", {"chat": "ada", "text": "pay"})
    replicas.submit("assistant", KEY, {"chat": "ada", "text": HTML})
    page.goto(replicas.dashboards["a"])
    waiting = page.get_by_role("region", name="Waiting to start")
    expect(waiting).to_contain_text("earlier turn")
    expect(waiting).to_contain_text("which waits for signal 'approval'")
    expect(waiting.get_by_role("link", name=HTML, exact=True)).to_be_visible()
    expect(waiting.get_by_role("link", name="assistant/ada", exact=True)).to_be_visible()
    expect(page.get_by_role("region", name="Warnings")).to_have_count(0)
    assert_only_text(page, expect)
    page.set_viewport_size({"width": 390, "height": 800})
    assert page.evaluate(FITS)
    replicas.call("/cancel/assistant/1", {})
    expect(waiting).to_have_count(0)
    assert page.problems == []
