"""The benchmark of the generated app runs on real replicas, and notices wrong or repeated work."""

import asyncio
import json

import click
import pytest
from benchmarks.starter import crowd
from benchmarks.starter.workload import Model, question
from tests.marks import require

from actonce.sim.cluster import simulate


@pytest.mark.soak
def test_people_with_visible_tabs_get_their_answers_from_real_replicas(tmp_path):
    require("openai")
    found = asyncio.run(crowd.measure(tmp_path, people=3, duration_s=0, watched=True))
    assert found["turns"] == 3
    assert 0 < found["added_p50_s"] <= found["added_p99_s"]
    assert found["cpu_ms"] > 0


def test_a_run_that_fails_its_checks_gives_no_figures_and_says_why(monkeypatch):
    async def measure(*arguments, watched):
        raise ExceptionGroup("people", [click.ClickException("a wrong answer")]) if watched else TimeoutError

    monkeypatch.setattr(crowd, "measure", measure)
    assert crowd.measured([5], runs=1, say=print)[2:] == [
        "| 5 | hidden | - | - | - | - | - | answers took over 45 s |",
        "| 5 | visible | - | - | - | - | - | a wrong answer |",
    ]


def model_after(*histories):
    model = Model(pieces=2)

    async def ask():
        for messages in histories:
            assert [event async for event in model.stream(json.dumps({"messages": messages}).encode())]

    simulate(ask)
    return model


def test_the_scripted_model_notices_a_repeated_request_and_a_wrong_history():
    asked = [{"role": "user", "content": question(0, 0)}]
    answered = [*asked, {"role": "tool", "content": "The reminder is set."}]
    model_after(asked, answered).check(turns=1)
    with pytest.raises(click.ClickException, match="requests to the model: 3, and not 2"):
        model_after(asked, answered, answered).check(turns=1)
    with pytest.raises(click.ClickException, match="wrong history: 1"):
        model_after(asked, [*answered, answered[-1]]).check(turns=1)
