"""Concurrent agents of all four loops act once under faults. `__main__.py` describes the table."""

import gc

import pytest
from tests.integrations.parallel.services import LATE, judge
from tests.integrations.parallel.table import KNOWN_BY_INPUT, Row, list_rows, try_faults, try_model_errors, try_row

MAY_STOP = {
    # Nothing tells a fresh id from that of another customer. Release 0.7.0 refunds twice in each of these.
    **{Row(loop, program): "would start over" for loop, programs in KNOWN_BY_INPUT.items() for program in programs},
    # A new action waits for a recorded run, which waits for the semaphore. Release 0.7.0 stops too.
    Row("openai_agents", "semaphore_after_lookups", is_steady=True): "comes before 'agent run'",
}


def not_right(outcomes):
    assert outcomes
    return {trial: outcome for trial, outcome in outcomes.items() if outcome.verdict != "right"}


@pytest.mark.soak
# A simulated crash also cancels tasks that have not begun, and anyio then leaves their coroutines unclosed.
@pytest.mark.filterwarnings("ignore:coroutine '_GraphIterator._run_tracked_task' was never awaited")
@pytest.mark.parametrize("row", list(list_rows()), ids=str)
def test_every_trial_is_right_or_stops_for_a_known_reason(row):
    others = not_right(try_row(row))
    gc.collect()  # while that warning is ignored
    assert "no fault" not in others
    for trial, (verdict, evidence) in others.items():
        is_known = row in MAY_STOP and MAY_STOP[row] in evidence
        assert (verdict, is_known) == ("stopped", True), f"{trial}: {evidence}"


@pytest.mark.slow
@pytest.mark.parametrize(
    "row",
    [
        Row("pydantic_ai", "gather_after_lookups", is_steady=True),
        Row("pydantic_ai", "timeout", is_steady=True),
        Row("langgraph", "tool_node", is_steady=True),
        Row("langgraph", "retry", is_steady=True),
        Row("langgraph", "subgraphs"),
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
        Row("pydantic_ai", "gather", is_steady=True),
        Row("langgraph", "gather", is_steady=True),
        Row("langgraph", "tasks"),
    ],
    ids=str,
)
def test_a_rerun_between_two_refunds_makes_only_the_second(row):
    assert not_right(try_faults(row, only="rerun before effect refund#2")) == {}


@pytest.mark.slow
def test_a_run_with_a_fresh_thread_id_stops_after_a_cut():
    (outcome,) = try_faults(Row("langgraph", "timeout"), only="cut after effect refund").values()
    assert outcome.verdict == "stopped"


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
