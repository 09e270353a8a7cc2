"""An effect's result that is an object with `to_dict()`."""

import copy
import importlib
from dataclasses import dataclass

import pytest
from tests.agents import new_agent

from actonce import Effect, Replica
from actonce.testing import Harness

IN_A_WORKER = """
import actonce

agent = actonce.Agent("shop")

class Payment:
    def to_dict(self):
        return {"id": "p1"}

def hang_up():
    raise ConnectionResetError

@agent.task("pay", executor="process", retries=0)
async def pay(ctx, _):
    returned = await ctx.effect("charge", Payment)
    found = await ctx.effect(actonce.Effect("tip", lookup=lambda key: f"/{ctx.task}/" in key and Payment()), hang_up)
    return [returned.id, found.id]
"""


class Payment:
    api_key = "secret"

    def to_dict(self):
        return {"id": "p1", "lines": [{"euros": 40}]}


class Broken:
    def to_dict(self):
        raise RuntimeError("no")


@dataclass
class Paid:
    id: str


def results_of(value, returns=None, **options):
    """Return what the first run and a replay get. Both pass it on to a step."""
    agent = new_agent("shop", **options)
    seen = []

    @agent.task("pay")
    async def pay(ctx, _):
        result = await ctx.effect(Effect("charge", returns=returns), lambda: value)
        seen.append(result)
        return await ctx.step("copy", copy.deepcopy, result)

    with Harness(agent) as bot:
        bot.crash(at="before return")
        bot.submit("pay").result()
    return seen


@pytest.mark.parametrize("on_doubt", ["pause", "skip"])
def test_fields_are_attributes_in_the_first_run_and_in_a_replay(on_doubt):
    first, replayed = results_of([Payment()], on_doubt=on_doubt)
    assert first == replayed == [Payment().to_dict()]
    assert first[0].lines[0].euros == replayed[0].lines[0].euros == 40
    assert not hasattr(first[0], "api_key")


@pytest.mark.parametrize(
    ("value", "returns", "expected"),
    [(Payment(), Paid, Paid("p1")), ({"id": 1}, None, {"id": 1})],
)
def test_other_results_keep_their_types(value, returns, expected):
    results = results_of(value, returns)
    assert [(type(result), result) for result in results] == [(type(expected), expected)] * 2


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_worker_process_gets_the_fields_too(tmp_path, monkeypatch):
    (tmp_path / "paying_worker.py").write_text(IN_A_WORKER)
    monkeypatch.syspath_prepend(tmp_path)
    agent = importlib.import_module("paying_worker").agent
    async with Replica(agent, name="a", data=tmp_path / "data", listen="127.0.0.1:0", new=True) as replica:
        handle = await replica.submit("pay", None)
        assert await handle.result(90) == ["p1", "p1"]
