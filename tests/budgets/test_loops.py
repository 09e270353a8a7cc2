"""The growth of a plain tool loop, and of one wake-up of a sleeping loop."""

import copy
from functools import partial

import pytest
from tests.agents import new_agent
from tests.budgets.growth import START, calls_of, calls_of_task, check_growth

from actonce import Context
from actonce.testing import Harness

TOOL_LOOP = "tool loop: Python calls"
agent = new_agent("worker")


async def model(messages):
    call = {"id": f"call_{len(messages)}", "type": "function", "function": {"name": "look", "arguments": "{}"}}
    return {"role": "assistant", "content": None, "tool_calls": [call]}


async def look(call):
    return {"role": "tool", "tool_call_id": call["id"], "content": call["id"] * 100}


async def poll(number):
    return f"nothing new in round {number}"


@agent.task("run")
async def run(ctx, rounds: int) -> int:
    messages = [{"role": "user", "content": "go"}]
    for _ in range(rounds):
        answer = await ctx.step("model", model, messages)
        messages += [answer, await ctx.step("tool", look, answer["tool_calls"][0])]
    return len(messages) // 2


@agent.task("watch")
async def watch(ctx, rounds: int) -> None:
    for number in range(rounds + 2):
        await ctx.step("poll", poll, number)
        await ctx.sleep(0.01 if number < rounds else "1h")  # the short sleeps only make the history


def calls_of_wake_up(rounds):
    """Those of the seconds in which the task is loaded, replayed, and goes to sleep again."""
    with Harness(agent, start=START, timeout=None) as bot:
        task = bot.submit("watch", rounds)
        bot.skip("59m")
        calls = calls_of(lambda: bot.skip("2m"))
        bot.skip("1h")
        task.result()
    assert sum(count for function, count in calls.items() if function.endswith(": poll")) == 1
    return calls


def test_a_round_of_a_tool_loop_does_not_pay_for_earlier_rounds():
    check_growth(TOOL_LOOP, partial(calls_of_task, agent))


def test_a_wake_up_pays_once_for_each_earlier_round():
    check_growth("wake-up of a sleeping loop: Python calls", calls_of_wake_up)


def test_a_planted_copy_of_every_argument_exceeds_the_budget(bug_patch):
    step = Context.step

    def copying(self, name, function, *arguments):
        copy.deepcopy(arguments)
        return step(self, name, function, *arguments)

    bug_patch.setattr(Context, "step", copying)
    with pytest.raises(pytest.fail.Exception, match=rf"(?s){TOOL_LOOP}.*limits\.py.*copy\.py: deepcopy"):
        check_growth(TOOL_LOOP, partial(calls_of_task, agent))
