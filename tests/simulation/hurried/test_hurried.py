"""Pins how each hurried handler fares. See `python -m tests.simulation.hurried --help`."""

import logging

import pytest
from tests.simulation.hurried.stories import STORIES, Story
from tests.simulation.hurried.verdicts import MODES, Mode, judge

# The label of each handler in a default agent, and in an exact one.
EXPECTED = {
    "checkout": ("wrong, told", "stopped, told"),
    "reserve_stock": ("wrong, told", "wrong, told"),
    "place_order": ("wrong, told", "wrong, told"),
    "abandoned_cart": ("right, told", "right, told"),
    "give_coupon": ("wrong, told", "wrong, told"),
    "triage": ("right", "right"),
    "assign": ("wrong, told", "wrong, told"),
    "investigate": ("right", "right"),
    "nudge": ("wrong, told", "wrong, told"),
    "answer_faq": ("right, told", "right, told"),
    "first_free_slot": ("wrong, told", "stopped, told"),
    "remind": ("right, told", "right, told"),
    "hotel": ("right", "right"),
    "offer_seat": ("right, told", "right, told"),
    "table_for_tomorrow": ("wrong, told", "wrong, told"),
    "refund": ("stopped, told", "stopped, told"),
    "invoice": ("wrong, told", "wrong, told"),
    "dunning": ("right", "right"),
    "pay_abroad": ("wrong, told", "wrong, told"),
    "payout": ("wrong, told", "wrong, told"),
    "newsletter": ("stopped, told", "stopped, told"),
    "onboard": ("wrong, told", "wrong, told"),
    "reply_with_approval": ("right, told", "right, told"),
    "sort_inbox": ("stopped, told", "stopped, told"),
    "verify_address": ("wrong, told", "wrong, told"),
    "daily_sales": ("wrong, told", "wrong, told"),
    "export_sales": ("wrong, told", "wrong, told"),
    "funnel": ("right", "right"),
    "collect_metrics": ("wrong, told", "wrong, told"),
    "archive_report": ("wrong, told", "wrong, told"),
}


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("story", STORIES, ids=lambda story: story.name)
def test_a_hurried_handler_keeps_its_class(story: Story, mode: Mode) -> None:
    verdict = judge(story, mode)
    assert verdict.label == EXPECTED[story.name][MODES.index(mode)], verdict
    if mode == "default":
        assert verdict.uninterrupted.kind == "right", "the oracle must hold without a replay"


def test_a_warning_in_the_first_test_counts_as_told() -> None:
    async def warns(ctx, payload):
        logging.getLogger("actonce.handlers").warning("mind the clock")

    verdict = judge(Story(warns, None, lambda result, chat: True), "default")
    assert "mind the clock" in verdict.told
    assert verdict.told_needlessly
