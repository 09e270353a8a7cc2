"""What `actonce check` makes of an error that a replay raises."""

import pytest
from tests.agents import new_agent

from actonce.engine.dry_run.findings import Verdict, of_error


@pytest.mark.parametrize(
    ("last_error", "verdict"),
    [("", Verdict.RAISES), ("ValueError: other", Verdict.RAISES), ("ValueError: down", Verdict.DIFFERS)],
)
def test_an_error_is_a_problem_unless_the_last_attempt_had_it_too(last_error, verdict):
    agent = new_agent("shop")
    agent.task("job")(lambda ctx, payload: None)
    assert of_error(ValueError("down"), agent.tasks["job"], last_error=last_error).verdict is verdict
