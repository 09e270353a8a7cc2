"""A function that returns a coroutine has forgotten an `await`. Its side effect never counts as done."""

import pytest
from tests.agents import new_agent
from tests.simulation.effects.bank import end_of, reasons

from actonce import CallableSink, Effect, TaskFailed
from actonce.testing import Harness


async def post():
    return "sent"


async def returns_it(*_):
    return post()


async def returns_it_in_a_dict():
    return {"receipt": post()}


async def returns_a_list():
    return [post(), post()]


def harness(call, **options):
    agent = new_agent("shop", **options)
    agent.sink("bank", CallableSink(returns_it))

    @agent.task("job")
    async def job(ctx, payload):
        await call(ctx)
        return "paid"

    return Harness(agent, sinks=agent.sinks)


@pytest.mark.parametrize(
    "call",
    [
        lambda ctx: ctx.effect("pay", returns_it),
        lambda ctx: ctx.effect(Effect("pay", atomic=True), returns_it),
        lambda ctx: ctx.effect("pay", returns_it_in_a_dict),
        lambda ctx: ctx.effect("pay", returns_a_list),
        lambda ctx: ctx.effect("pay", lambda: returns_it()),
        lambda ctx: ctx.post("bank", 40),
    ],
)
def test_the_side_effect_is_in_doubt_and_names_the_cure(call):
    with harness(call) as bot:
        task = bot.submit("job")
        bot.skip("1m")
        assert end_of(task) == "waits"
        assert "a coroutine of `post`, which has not run: add `await`" in reasons(bot)


@pytest.mark.parametrize("method", ["step", "effect"])
def test_a_task_that_does_not_wait_for_doubts_fails(method):
    coroutine = post()
    coroutine.close()  # otherwise Python warns of it during a later test

    async def pay():
        return coroutine

    with harness(lambda ctx: getattr(ctx, method)("pay", pay), on_doubt="skip") as bot:
        task = bot.submit("job")
        with pytest.raises(TaskFailed, match="add `await`"):
            task.result(within="1m")


class Row:
    """Some database libraries make their rows awaitable."""

    def __await__(self):
        return post().__await__()


async def returns_a_row():
    return Row()


@pytest.mark.parametrize("function", [lambda: post(), returns_a_row])
def test_a_lambda_around_an_async_call_and_an_awaitable_result_are_done(function):
    with harness(lambda ctx: ctx.effect("pay", function)) as bot:
        assert bot.submit("job").result() == "paid"
