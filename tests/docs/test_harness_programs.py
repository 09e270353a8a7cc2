"""Tests as a user would write them, one for each thing that the docstrings of `actonce.testing` describe."""

from unittest.mock import AsyncMock, Mock

import pytest

from actonce import Agent, CallableSink, Context, HttpSink, SinkRefused, TaskFailed, WaitTimeout
from actonce.testing import explore

FEED = "http://127.0.0.1:7430/posts"

agent = Agent("shop")
agent.sink("room", HttpSink(FEED, lookup_url=FEED + "?key={key}", quote_key=False))


async def ask_model(order: int) -> str:
    return f"Refund order {order}?"


@agent.task("refund", example=7)
async def refund(ctx: Context, order: int) -> str:
    question = await ctx.step("draft", ask_model, order)
    await ctx.post("room", {"text": question})
    try:
        await ctx.wait_for("approval", timeout="2d")
    except WaitTimeout:
        return "expired"
    await ctx.post("room", {"text": "Refunded"})
    ctx.memory.counter("refunds").add(1)
    return "refunded"


def test_an_approved_refund_is_announced(run_agent):
    bot = run_agent(agent)
    task = bot.submit("refund", 7)
    assert bot.posts("room") == [{"text": "Refund order 7?"}]
    task.signal("approval", True)
    assert task.result() == "refunded"
    assert bot.memory("refunds") == 1


def test_a_refund_expires(run_agent):
    bot = run_agent(agent)
    task = bot.submit("refund", 7)
    bot.skip("2d")
    assert task.result() == "expired"


@pytest.mark.slow
def test_no_fault_loses_or_repeats_a_post():
    def scenario(bot):
        task = bot.submit("refund", 7, key=7)
        task.signal("approval", True)
        assert task.result() == "refunded"
        assert bot.posts() == [{"text": "Refund order 7?"}, {"text": "Refunded"}]

    explore(agent, scenario)


def test_a_refund_survives_a_rerun(run_agent):
    bot = run_agent(agent, strict=True)
    task = bot.submit("refund", 7)
    task.signal("approval", True)
    assert task.result() == "refunded"


def test_a_refund_can_be_retried_after_an_outage(run_agent, monkeypatch):
    monkeypatch.setattr(f"{__name__}.ask_model", AsyncMock(side_effect=ConnectionError("model is down")))
    bot = run_agent(agent)
    task = bot.submit("refund", 7)
    with pytest.raises(TaskFailed, match="model is down"):
        task.result()

    monkeypatch.undo()
    task.retry()
    assert bot.posts() == [{"text": "Refund order 7?"}]


def test_a_throttled_post_is_sent_later(run_agent):
    send = Mock(side_effect=[SinkRefused("busy", retry_after_s=600), {"ts": "1.5"}])
    bot = run_agent(agent, sinks={"room": CallableSink(send)}, start="2030-01-07T08:00:00Z")
    bot.submit("refund", 7)
    assert [post.at.strftime("%H:%M") for post in bot.sent] == ["08:10"]


def test_a_deploy_keeps_the_question_that_was_asked(run_agent):
    new = Agent("shop", sinks=agent.sinks)

    @new.task("refund")
    async def refund(ctx, order):
        question = await ctx.step("draft", lambda order: "Another question?", order)
        await ctx.post("room", {"text": question})
        return await ctx.wait_for("approval", timeout="2d", returns=object)

    bot = run_agent(agent)
    bot.deploy(new, at="after step draft")
    task = bot.submit("refund", 7)
    task.signal("approval", "yes")
    assert task.result() == "yes"
    assert bot.posts() == [{"text": "Refund order 7?"}]


def test_no_crash_loses_or_repeats_a_post(run_agent):
    def approve(bot):
        task = bot.submit("refund", 7)
        task.signal("approval", True)
        return task.result(), bot.posts(), bot.memory("refunds")

    calm = run_agent(agent)
    expected = approve(calm)
    for point in calm.points:
        bot = run_agent(agent)
        bot.crash(at=point)
        assert approve(bot) == expected, point


def test_a_lost_answer_charges_once(run_agent):
    till = Agent("till")
    charge = AsyncMock(return_value="payment-1")

    @till.task("pay")
    async def pay(ctx, euros):
        return await ctx.effect("charge", charge, euros)

    bot = run_agent(till)
    bot.lose_answer("effect charge")
    task = bot.submit("pay", 40)
    task.resolve("posted", result="payment-1")
    assert task.result() == "payment-1"
    charge.assert_awaited_once()


def test_an_early_approval_counts(run_agent):
    bot = run_agent(agent)
    bot.at("during step draft", lambda: bot.task("refund/7").signal("approval", True))
    assert bot.submit("refund", 7, key=7).result() == "refunded"


def test_a_user_is_forgotten(run_agent):
    bot = run_agent(agent)
    bot.submit("refund", 7, conversation="ada")
    assert len(bot.export_conversation("refund", "ada")["tasks"]) == 1
    bot.erase_conversation("refund", "ada")
    assert bot.export_conversation("refund", "ada") is None
