"""Pins how each hurried handler fares. See `python -m tests.simulation.hurried --help`."""

import logging

import pytest
from tests.simulation.hurried.stories import STORIES, Story
from tests.simulation.hurried.verdicts import MODES, Mode, judge

# The label of each handler in a default agent, and in an exact one.
EXPECTED = {
    "checkout": ("wrong, untold", "wrong, untold"),
    "reserve_stock": ("wrong, untold", "wrong, untold"),
    "place_order": ("wrong, untold", "wrong, untold"),
    "abandoned_cart": ("right", "right"),
    "give_coupon": ("wrong, untold", "wrong, untold"),
    "triage": ("right", "right"),
    "assign": ("wrong, untold", "wrong, untold"),
    "investigate": ("right", "right"),
    "nudge": ("wrong, untold", "wrong, untold"),
    "answer_faq": ("right", "right"),
    "first_free_slot": ("wrong, untold", "wrong, untold"),
    "remind": ("right", "right"),
    "hotel": ("right", "right"),
    "offer_seat": ("right", "right"),
    "table_for_tomorrow": ("wrong, untold", "wrong, untold"),
    "refund": ("stopped", "stopped"),
    "invoice": ("wrong, untold", "wrong, untold"),
    "dunning": ("right", "right"),
    "pay_abroad": ("wrong, untold", "wrong, untold"),
    "payout": ("wrong, untold", "wrong, untold"),
    "newsletter": ("stopped", "stopped"),
    "onboard": ("wrong, untold", "wrong, untold"),
    "reply_with_approval": ("right", "right"),
    "sort_inbox": ("stopped", "stopped"),
    "verify_address": ("wrong, untold", "wrong, untold"),
    "daily_sales": ("wrong, untold", "wrong, untold"),
    "export_sales": ("wrong, untold", "wrong, untold"),
    "funnel": ("right", "right"),
    "collect_metrics": ("wrong, untold", "wrong, untold"),
    "archive_report": ("wrong, untold", "wrong, untold"),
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
