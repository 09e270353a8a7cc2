"""Concurrent agents of all four loops act once under faults. tests/README.md describes the table."""

import pytest
from tests.integrations.parallel.services import LATE, judge
from tests.integrations.parallel.table import Row, list_rows, try_faults, try_model_errors, try_row


def not_right(outcomes):
    assert outcomes
    return {trial: outcome for trial, outcome in outcomes.items() if outcome.verdict != "right"}


@pytest.mark.soak
@pytest.mark.parametrize("row", list(list_rows()), ids=str)
def test_every_trial_of_a_row_is_right(row):
    assert not_right(try_row(row)) == {}


@pytest.mark.slow
@pytest.mark.parametrize(
    "row",
    [
        Row("pydantic_ai", "gather_after_lookups"),
        Row("pydantic_ai", "timeout"),
        Row("langgraph", "tool_node"),
        Row("langgraph", "retry"),
        Row("langgraph", "without_threads"),
    ],
    ids=str,
)
def test_no_model_error_repeats_a_refund(row):
    assert not_right(try_model_errors(row)) == {}


@pytest.mark.slow
@pytest.mark.parametrize(
    "row",
    [
        Row("loop", "gathering_tool"),
        Row("openai_agents", "sub_agents"),
        Row("pydantic_ai", "gather"),
        Row("langgraph", "gather"),
        Row("langgraph", "tasks"),
    ],
    ids=str,
)
def test_a_rerun_between_two_refunds_makes_only_the_second(row):
    assert not_right(try_faults(row, only="rerun before effect refund#2")) == {}


@pytest.mark.parametrize(
    ("receipts", "answer", "verdict"),
    [
        (["bob-0", "ann-1"], "ann-1,bob-0", "right"),
        (["bob-0"], f"{LATE},bob-0", "right"),
        (["ann-0"], None, "stopped"),
        (["ann-0", "ann-1"], None, "wrong"),
        (["ann-0", "bob-1", "ann-2"], "ann-2,bob-1", "wrong"),
        (["ann-0", "bob-1"], "bob-1,ann-0", "wrong"),
        (["ann-0"], "ann-0,bob-1", "wrong"),
        (["ann-0"], "ann-0", "wrong"),
    ],
)
def test_the_judge_notices_a_doubled_swapped_or_missing_refund(receipts, answer, verdict):
    assert judge(["ann", "bob"], receipts, answer) == verdict
