"""Calls with long inputs find their records, whichever kind of digest those hold."""

import cProfile

import pytest
from tests.agents import OLDER_MODES, new_agent

from actonce.features.replay import identity
from actonce.features.steps import attempt
from actonce.testing import Harness


def batch(euros):
    """Only its last line tells it from another."""
    return [*({"item": "tea", "euros": 1} for _ in range(100)), {"item": "cake", "euros": euros}]


@pytest.mark.parametrize("is_in_step", [False, True])
@pytest.mark.parametrize("begins_at_version_4", [False, True])
def test_effects_in_another_order_get_their_own_results(monkeypatch, begins_at_version_4, is_in_step):
    agent = new_agent("shop", **OLDER_MODES)
    amounts = [4, 40]
    charged = []

    async def charge(lines):
        charged.append(lines[-1]["euros"])
        return lines[-1]["euros"]

    @agent.task("bill")
    async def bill(ctx, _):
        async def charge_all():
            receipts = [[euros, await ctx.effect("charge", charge, batch(euros))] for euros in amounts]
            if ctx.attempt < 3:
                amounts.reverse()
                monkeypatch.undo()
                raise TimeoutError
            return receipts

        receipts = await (ctx.step("all", charge_all) if is_in_step else charge_all())
        return dict(receipts)

    if begins_at_version_4:
        monkeypatch.setattr(attempt, "PACKED_VERSION", 99)
    with Harness(agent) as bot:
        assert bot.submit("bill").result(within="1h") == {4: 4, 40: 40}
    assert charged == [4, 40]


def calls_in_identity(rounds):
    """Of a tool loop and its rerun."""
    agent = new_agent("worker", **OLDER_MODES)

    async def model(messages):
        return {"role": "assistant", "content": f"thought {len(messages)}"}

    @agent.task("think")
    async def think(ctx, _):
        messages = [{"role": "user", "content": "go"}] * 30
        for _ in range(rounds):
            messages.append(await ctx.step("model", model, messages))
        await ctx.wait_for("go")

    with Harness(agent) as bot, cProfile.Profile(builtins=False) as profile:
        task = bot.submit("think")
        bot.crash()
        task.signal("go")
        task.result()
    in_python = (one for one in profile.getstats() if not isinstance(one.code, str))  # newer Pythons list C too
    return sum(one.callcount for one in in_python if one.code.co_filename == identity.__file__)


def test_ten_times_the_rounds_take_ten_times_the_calls():
    assert 0 < calls_in_identity(50) <= 10 * calls_in_identity(5)
