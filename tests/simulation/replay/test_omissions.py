"""An action that its key has let a successful run leave out shows in the log and in `actonce report`."""

import asyncio
from contextlib import suppress

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce import CallableSink, Effect, Step
from actonce.cli.report import _lines
from actonce.core.settings import EAGER_ARCHIVE
from actonce.facade.queries import Queries
from actonce.facade.status.steps import finish
from actonce.testing import Harness


async def nothing(*_):
    pass


async def decline():
    raise LookupError("declined")


async def post(ctx):
    await ctx.post("bank", "refund", key="refund")


async def effect(ctx):
    await ctx.effect(Effect("refund", key=7), nothing)


async def child(ctx):
    await ctx.spawn("refund", None, key=7)


async def step_with_post(ctx):
    await ctx.step("undo", post, ctx)


async def refused_effect(ctx):
    with suppress(LookupError):
        await ctx.effect(Effect("refund", key=7, refusals=LookupError), decline)


def shop(handler, **options):
    agent = new_agent("shop")
    agent.sink("bank", CallableSink(lambda body, key: "ok"))
    agent.task("refund")(nothing)
    agent.task("order", **options)(handler)
    return agent


def failing_once(undo):
    outages = [ValueError("no stock")]

    async def check():
        if outages:
            raise outages.pop()

    async def order(ctx, _):
        await ctx.post("bank", "charge", key="charge")
        try:
            await (check() if ctx.in_step else ctx.step("stock", check))
        except ValueError:
            await undo(ctx)
            raise

    return order


def report(bot):
    return finish(Queries(bot._replica.engine).report())


def left_out(bot):
    return [row["action"] for row in report(bot).get("left_out", ())]


@pytest.mark.parametrize("by_operator", [False, True])
@pytest.mark.parametrize(
    ("undo", "named"),
    [(post, "post to 'bank'"), (effect, "effect 'refund'"), (child, "kind 'refund'"), (step_with_post, "/refund")],
)
def test_what_a_retry_leaves_out_is_reported(undo, named, by_operator, caplog):
    with Harness(shop(failing_once(undo), retries=0 if by_operator else 1), strict=True) as bot:
        task = bot.submit("order", key=1)
        if by_operator:
            assert (task.state, left_out(bot)) == ("failed", [])
            task.retry()
        assert task.state == "done"
        [row] = report(bot)["left_out"]
        assert named in row["text"]
        assert caplog.messages.count(f"task order/1: {row['text']}") == 1
        assert f"left out   order/1: {row['text']}" in _lines(report(bot))


def test_the_report_finds_it_in_the_archive():
    async def scenario():
        lab = Lab(lambda *_: shop(failing_once(post)), "a", settings=EAGER_ARCHIVE)
        engine = await lab.form()
        await lab.outcome("order")
        for key in "123":  # enough entries for a compaction
            await lab.lapse(1)
            await lab.outcome("refund", key=key)
        await lab.sure(lambda: "order/k" not in engine.ledger.state.tasks)
        return finish(Queries(engine).report())["left_out"]

    assert [row["action"] for row in run(scenario)] == ["order/k/refund"]


@pytest.mark.parametrize("retries", [0, 1])
def test_what_the_retry_of_a_step_leaves_out_outlasts_a_replay(retries):
    work = failing_once(post)

    async def order(ctx, _):
        await ctx.step(Step("work", retries=retries), work, ctx, None)
        await ctx.sleep("1h")

    with Harness(shop(order)) as bot:
        bot.submit("order", key=1).result(within="2h")
        assert left_out(bot) == ["order/1/refund"]


@pytest.mark.parametrize("undo", [nothing, refused_effect])
def test_what_has_not_happened_is_not_reported(undo):
    with Harness(shop(failing_once(undo))) as bot:
        assert bot.submit("order").state == "done"
        assert "left_out" not in report(bot)


def test_the_rounds_of_a_heartbeat_are_not_reported():
    async def beat(ctx):
        while True:
            await ctx.post("bank", "working")
            await asyncio.sleep(1)

    async def order(ctx, _):
        beating = asyncio.create_task(beat(ctx))
        await ctx.step("work", asyncio.sleep, 5.5)
        beating.cancel()
        await ctx.sleep("1h")

    with Harness(shop(order), strict=True) as bot:
        bot.submit("order").result(within="2h")
        assert (len(bot.posts()), left_out(bot)) == (6, [])
