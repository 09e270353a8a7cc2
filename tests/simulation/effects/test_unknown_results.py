"""A result that cannot be stored, or that an operator has not given, raises only if the handler uses it."""

import asyncio
import logging
from contextlib import suppress

import httpx
import pytest
from tests.agents import new_agent

from actonce import CallableSink, Replica, TaskFailed
from actonce.core.values.payloads import PACKED_NONE
from actonce.features.effects import api
from actonce.testing import Harness

USES = {
    "attribute": lambda result: result.status_code,
    "default": lambda result: getattr(result, "id", "none"),
    "item": lambda result: result["id"],
    "truth": lambda result: "paid" if result else "refused",
    "text": lambda result: f"paid: {result}",
    "equality": lambda result: result == "declined",
    "membership": lambda result: "error" in result,
    "loop": list,
    "return": lambda result: {"receipt": result},
}


async def unstorable(*_):
    return httpx.Response(402)


async def loses_answer(*_):
    raise TimeoutError


async def has_no_result() -> None:
    raise TimeoutError


def outcome(handler, function):
    """Run the handler, with a replay at its end. An operator confirms each doubt without a result."""
    agent = new_agent("shop")
    agent.sink("bank", CallableSink(function))
    agent.task("pay", retries=0)(handler)
    with Harness(agent, sinks=agent.sinks) as bot:
        bot.crash(at="before return")
        task = bot.submit("pay")
        while task.state not in ("done", "failed"):
            task.resolve("posted")
        return task.result()


@pytest.mark.parametrize("use", USES)
@pytest.mark.parametrize("via", ["post", "effect"])
@pytest.mark.parametrize(("function", "cure"), [(unstorable, "return an id or plain data"), (loses_answer, "--result")])
def test_a_use_fails_the_task_and_names_the_cure(use, via, function, cure):
    async def pay(ctx, _):
        return USES[use](await (ctx.post("bank", 40) if via == "post" else ctx.effect("pay", function)))

    with pytest.raises(TaskFailed, match=f"although the side effect has happened.*{cure}"):
        outcome(pay, function)


def test_an_invented_result_is_caught(bug_patch):
    bug_patch.setattr(api, "UNSTORABLE", PACKED_NONE)

    async def pay(ctx, _):
        return USES["text"](await ctx.effect("pay", unstorable))

    result = None
    with suppress(TaskFailed):  # Without the bug, the use fails the task.
        result = outcome(pay, unstorable)
    assert result == "paid: None"


async def ignores(ctx, function):
    await ctx.effect("pay", function)


async def ignores_a_post(ctx, function):
    await ctx.post("bank", 40)


async def keeps_it_over_a_wait(ctx, function):
    _result = await ctx.effect("pay", function)
    await ctx.sleep(0)


async def gathers(ctx, function):
    await asyncio.gather(ctx.effect("pay", function), ctx.post("bank", 40))


async def counts(ctx, function):
    assert len([await ctx.effect("pay", function, order) for order in range(2)]) == 2


async def in_a_task_group(ctx, function):
    async with asyncio.TaskGroup() as group:
        group.create_task(ctx.effect("pay", function))


async def with_a_timeout(ctx, function):
    await asyncio.wait_for(ctx.effect("pay", function), 60)


async def in_a_step(ctx, function):
    await ctx.step("pay", ignores, ctx, function)


async def logs_it(ctx, function):
    logging.getLogger(__name__).warning("paid: %r", await ctx.effect("pay", function))


async def returns_a_declared_none(ctx, function):
    assert await ctx.effect("mail", has_no_result) is None


@pytest.mark.parametrize("function", [unstorable, loses_answer])
@pytest.mark.parametrize(
    "program",
    [
        *(ignores, ignores_a_post, keeps_it_over_a_wait, gathers, counts),
        *(in_a_task_group, with_a_timeout, in_a_step, logs_it, returns_a_declared_none),
    ],
)
def test_a_handler_that_does_not_use_it_succeeds(program, function):
    async def pay(ctx, _):
        await program(ctx, function)
        return "done"

    assert outcome(pay, function) == "done"


def in_thread(ctx, use):
    result = ctx.effect("pay", lambda: httpx.Response(402))
    return USES[use](result) if use else "ignored"


elsewhere = new_agent("shop")
elsewhere.task("thread", retries=0)(in_thread)
elsewhere.task("process", retries=0, executor="process")(in_thread)


@pytest.mark.slow
@pytest.mark.anyio
async def test_so_it_is_in_a_thread_and_in_a_worker_process(tmp_path):
    async with Replica(elsewhere, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        for kind in ("thread", "process"):
            assert await (await replica.submit(kind, "")).result(90) == "ignored"
            with pytest.raises(TaskFailed, match="It cannot be stored"):
                await (await replica.submit(kind, "truth")).result(90)
