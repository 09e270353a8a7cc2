"""Pins how each hurried handler fares. See `python -m tests.simulation.hurried --help`."""

import logging

import pytest
from tests.simulation.hurried.stories import STORIES, Story
from tests.simulation.hurried.verdicts import judge

EXPECTED = {
    "checkout": "stopped, told",
    "reserve_stock": "wrong, told",
    "place_order": "stopped, told",
    "abandoned_cart": "right, told",
    "give_coupon": "stopped, told",
    "triage": "right",
    "assign": "stopped, told",
    "investigate": "right",
    "nudge": "stopped, told",
    "answer_faq": "stopped, told",
    "first_free_slot": "stopped, told",
    "remind": "right, told",
    "hotel": "right",
    "offer_seat": "right, told",
    "table_for_tomorrow": "stopped, told",
    "refund": "stopped, told",
    "invoice": "stopped, told",
    "dunning": "right",
    "pay_abroad": "stopped, told",
    "payout": "wrong, told",
    "newsletter": "stopped, told",
    "onboard": "wrong, told",
    "reply_with_approval": "right, told",
    "sort_inbox": "stopped, told",
    "verify_address": "stopped, told",
    "daily_sales": "stopped, told",
    "export_sales": "stopped, told",
    "funnel": "right",
    "collect_metrics": "stopped, told",
    "archive_report": "stopped, told",
}
REFUSED = {"collect_metrics"}
"""Its step changes a list through a closure, so its first run fails."""


@pytest.mark.parametrize("story", STORIES, ids=lambda story: story.name)
def test_a_hurried_handler_keeps_its_class(story: Story) -> None:
    verdict = judge(story)
    assert verdict.label == EXPECTED[story.name], verdict
    without_replay = "stopped" if story.name in REFUSED else "right"
    assert verdict.uninterrupted.kind == without_replay, "the oracle must hold without a replay"


def test_a_warning_in_the_first_test_counts_as_told() -> None:
    async def warns(ctx, payload):
        logging.getLogger("actonce.handlers").warning("mind the clock")

    verdict = judge(Story(warns, None, lambda result, chat: True))
    assert "mind the clock" in verdict.told
    assert verdict.told_needlessly
