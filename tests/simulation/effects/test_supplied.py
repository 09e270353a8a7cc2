"""An operator's missing or wrong result strands no paid order."""

import asyncio
from dataclasses import dataclass

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce import CallableSink, Effect, TaskFailed
from actonce.core.errors import PayloadInvalid, WrongState
from actonce.core.settings import EAGER_ARCHIVE
from actonce.facade.status.reporting import explain
from actonce.features.effects import doubts
from actonce.features.effects.doubts import error_of
from actonce.server.http.api import HttpApi
from actonce.testing import Harness
from actonce_crdt import VERSION
from actonce_transports import HttpRequest


@dataclass
class Payment:
    id: int


async def charge():
    raise TimeoutError


async def typed(ctx):
    return (await ctx.effect(Effect("charge", returns=Payment), charge)).id


async def untyped(ctx):
    return (await ctx.effect("charge", charge))["id"]


async def in_step(ctx):
    return await ctx.step("pay", typed, ctx)


async def posted(ctx):
    return (await ctx.post("bank", 40))["id"]


def shop(pay, **options):
    agent = new_agent("shop")
    for name in ("bank", "courier"):
        agent.sink(name, CallableSink(lambda body, key: "ok"))
    agent.task("idle")(lambda ctx, _: None)

    @agent.task("order", retries=1, **options)
    async def order(ctx, _):
        await ctx.post("courier", await pay(ctx))
        if not await ctx.wait_for("delivered"):
            raise ValueError("lost")

    return agent


@pytest.mark.parametrize(
    ("pay", "first"),
    [
        *((pay, {}) for pay in (typed, untyped, in_step, posted)),
        *((pay, {"result": unfit}) for pay in (untyped, posted) for unfit in (7, None)),
    ],
)
def test_the_retry_gets_a_result_that_was_added_later(pay, first):
    with Harness(shop(pay), strict=True) as bot:
        if pay is posted:
            bot.lose_answer("post bank")
        task = bot.submit("order")
        assert "--result" in explain(bot._replica.engine, task.id)["waits"]
        task.resolve("posted", **first)
        assert (task.state, len(explain(bot._replica.engine, task.id)["takes_result"])) == ("failed", 1)
        task.resolve("posted", result={"id": 7})
        bot.crash()
        task.retry()
        task.signal("delivered", True)
        assert (task.state, bot.posts("courier")) == ("done", [7])


def test_a_late_result_that_does_not_fit_is_asked_for_again():
    with Harness(shop(typed)) as bot:
        task = bot.submit("order")
        task.resolve("posted")
        task.resolve("posted", result="seven")
        task.retry()
        with pytest.raises(PayloadInvalid, match="still in doubt"):
            task.resolve("posted", result="seven")
        task.resolve("posted", result={"id": 7})
        assert bot.posts() == [7]


@pytest.mark.parametrize("is_delivered", [None, True, False])
def test_an_answer_that_a_run_has_gone_on_with_stays(is_delivered):
    with Harness(shop(lambda ctx: ctx.effect(Effect("charge", returns=int), charge))) as bot:
        task = bot.submit("order")
        task.resolve("posted", result=7)
        if is_delivered is not None:
            task.signal("delivered", is_delivered)
        with pytest.raises(WrongState):
            task.resolve("posted", result=8)
        assert bot.posts() == [7]


def test_a_late_result_does_not_change_what_was_made_with_an_earlier_releases_none(monkeypatch):
    monkeypatch.setattr(doubts, "UNSUPPLIED_VERSION", VERSION + 1)
    with Harness(shop(lambda ctx: ctx.effect("charge", charge))) as bot:
        task = bot.submit("order")
        task.resolve("posted")
        task.signal("delivered", False)
        task.resolve("posted", result=7)
        task.retry()
        with pytest.raises(TaskFailed, match="was made with other input"):
            task.result()
        assert bot.posts() == [None]


async def post(engine, path, body=""):
    headers = {"host": "localhost", "content-type": "application/json"}
    return (await HttpApi(engine)(HttpRequest("POST", path, {}, headers, body.encode(), loopback=True))).status


async def answer(engine, result=None):
    """Confirm the charge. The result is JSON text, or None to leave it out."""
    key, *_ = (one for one in engine.ledger.view_of("order/k").effects_of("order/k") if "charge" in one)
    field = "" if result is None else f', "result": {result}'
    return await post(engine, f"/doubts/{key}", f'{{"answer": "posted"{field}}}')


async def paused(lab):
    await lab.form()
    lab.put("order")
    await lab.sure(lambda: all(list(engine.doubts.open()) for engine in lab.live()))
    return lab


def test_each_replica_reports_at_once_whether_a_result_fits():
    async def scenario():
        lab = await paused(Lab(lambda *_: shop(in_step), "abc"))
        began = lab.loop.time()
        assert [await answer(engine, 7) for engine in lab.live()] == [400] * 3
        assert await answer(lab.engine("b"), '{"id": 7}') == 200
        assert lab.loop.time() - began < 3
        assert await answer(lab.engine("c"), '{"id": 8}') == 409

    run(scenario)


def test_null_is_a_result_that_the_handler_may_return():
    def returning():
        agent = new_agent("shop")

        @agent.task("order")
        async def order(ctx, payload):
            return await ctx.effect("charge", charge)

        return agent

    async def scenario():
        lab = await paused(Lab(lambda *_: returning(), "abc"))
        assert await answer(lab.engine("b"), "null") == 200
        await lab.sure(lambda: lab.state("order/k").done)
        assert lab.state("order/k").done.ok

    run(scenario)


def test_an_archived_task_takes_its_result():
    async def scenario():
        lab = await paused(Lab(lambda *_: shop(typed), "abc", settings=EAGER_ARCHIVE))
        engine = lab.engine("b")
        assert await answer(engine) == 200
        await lab.sure(lambda: lab.state("order/k").done)
        for key in "123":  # enough entries for a compaction
            await lab.lapse(1)
            await lab.outcome("idle", key=key)
        await lab.sure(lambda: "order/k" not in engine.ledger.state.tasks)
        assert [await answer(engine, '{"id": 7}'), await post(engine, "/retry/order/k")] == [200, 200]
        await lab.sure(lambda: engine.ledger.tasks.effect("order/k/#1"))

    run(scenario)


def test_a_doubt_names_the_timeout_of_its_task():
    with Harness(shop(lambda ctx: ctx.effect("script", asyncio.sleep, 600), timeout=5)) as bot:
        bot.submit("order", key=1)
        assert "its task timed out after 5 s" in error_of(bot._replica.engine.ledger, "order/1/script#0")
        assert "its task timed out" in str(explain(bot._replica.engine, "order/1")["story"])
