"""A call that can never be right fails its task at once. One that newer code may accept is retried."""

import pytest
from tests.agents import new_agent

from actonce import Effect, Step, TaskFailed, idempotency_key
from actonce.testing import Harness

each_method = pytest.mark.parametrize("method", ["step", "effect"])


def shop(handler):
    agent = new_agent("shop")
    agent.task("job")(handler)
    return agent


def error_of(handler):
    with Harness(shop(handler)) as bot, pytest.raises(TaskFailed) as failed:
        bot.submit("job").result(within="1h")
    return str(failed.value)


@each_method
@pytest.mark.parametrize("is_async", [True, False])
@pytest.mark.parametrize("receipt", [None, {"id": 1}])
def test_a_function_that_is_called_instead_of_passed_runs_only_once(method, is_async, receipt):
    paid = []

    def pay(euros):
        paid.append(euros)
        return receipt

    def sync_job(ctx, payload):
        return getattr(ctx, method)("pay", pay(40))

    async def async_job(ctx, payload):
        return await sync_job(ctx, payload)

    error = error_of(async_job if is_async else sync_job)
    assert paid == [40]
    assert f"write `ctx.{method}('pay', function, argument)`" in error
    assert "it has already run" in error


@each_method
def test_the_call_of_an_async_function_has_not_run(method):
    async def pay(euros):
        raise AssertionError

    async def job(ctx, payload):
        await getattr(ctx, method)("pay", pay(40))

    assert "has not run" in error_of(job)


async def nested_step(ctx):
    async def outer():
        await ctx.step("inner", print)

    await ctx.step(Step("outer", retries=2), outer)


@pytest.mark.parametrize(
    "call",
    [
        nested_step,
        lambda ctx: ctx.effect(print, 40),
        lambda ctx: ctx.effect(Effect("pay", atomic="yes"), print),
        lambda ctx: ctx.step(Step("read", retries=-1), print),
        lambda ctx: ctx.substep("key", print),
        lambda ctx: idempotency_key(),
    ],
)
def test_a_call_in_a_wrong_form_or_place_is_not_retried(call):
    attempts = []

    async def job(ctx, payload):
        attempts.append(ctx.attempt)
        await call(ctx)

    assert "CallInvalid" in error_of(job)
    assert len(attempts) == 1


def test_an_unknown_sink_is_retried_since_newer_code_may_declare_it():
    attempts = []

    async def job(ctx, payload):
        attempts.append(ctx.attempt)
        await ctx.post("bank", 40)

    assert "has no sink 'bank'" in error_of(job)
    assert len(attempts) == 4
