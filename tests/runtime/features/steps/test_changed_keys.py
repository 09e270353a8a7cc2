"""A program's own key that changes in a rerun is named by `explore`, the log and the report, and stops nothing."""

import itertools

import pytest
from tests.agents import new_agent

from actonce import Effect, FileSink, Step
from actonce.engine.queries import Queries
from actonce.engine.status.steps import finish
from actonce.testing import Harness, explore

NAMED = "its key has changed"


async def nothing(*_):
    pass


async def effect(ctx, key, order=7):
    await ctx.effect(Effect("refund", key=key), nothing, order)


async def post(ctx, key, order=7):
    await ctx.post("bank", order, key=key)


async def child(ctx, key, order=7):
    await ctx.spawn("refund", order, key=key)


async def step_with_post(ctx, key, order=7):
    await ctx.step(Step("tool", key=key), post, ctx, None, order)


def shop(act, *, place="handler"):
    """Return an agent that acts under a fresh call id, and then fails once."""
    agent = new_agent("shop")
    agent.sink("bank", FileSink("bank.jsonl"))
    agent.task("refund")(nothing)
    calls = itertools.count()

    async def work(ctx):
        number = next(calls)
        await act(ctx, f"call-{number}")
        if number == 0:
            raise ConnectionError("the model is down")

    @agent.task("chat")
    async def chat(ctx, _):
        retries = 1 if place == "retried step" else 0
        await (work(ctx) if place == "handler" else ctx.step(Step("work", retries=retries), work, ctx))

    return agent


def reported(agent):
    with Harness(agent, strict=True) as bot:
        bot.submit("chat", key=1).result()
        (row,) = finish(Queries(bot._replica.engine).report())["left_out"]
    return row["text"]


@pytest.mark.parametrize(
    ("act", "place"),
    [*itertools.product([effect, post, child], ["handler", "step", "retried step"]), (step_with_post, "handler")],
)
def test_the_log_and_the_report_name_both_keys(act, place, caplog):
    text = reported(shop(act, place=place))
    assert all(part in text for part in (NAMED, "call-0", "call-1")), text
    assert f"task chat/1: {text}" in caplog.messages


@pytest.mark.parametrize("act", [effect, post, child, step_with_post])
def test_the_key_of_another_item_is_not_blamed(act):
    assert NAMED not in reported(shop(lambda ctx, key: act(ctx, key, order=key)))


def test_long_keys_fit_into_the_report():
    assert NAMED in reported(shop(lambda ctx, key: post(ctx, key.ljust(200, "x"))))


def explore_chat(*, records_the_id, counts_posts):
    agent = new_agent("shop")
    agent.sink("bank", FileSink("bank.jsonl"))
    calls = itertools.count()

    async def model():
        return f"call-{next(calls)}"

    @agent.task("chat")
    async def chat(ctx, _):
        await post(ctx, await (ctx.step("model", model) if records_the_id else model()))

    def scenario(bot):
        bot.submit("chat").result()
        assert not counts_posts or bot.posts() == [7]

    return explore(agent, scenario, only="crash before return chat")


def test_a_failed_trial_names_the_key():
    with pytest.raises(AssertionError, match=f"call-0.*call-1.*{NAMED}"):
        explore_chat(records_the_id=False, counts_posts=True)


def test_a_passed_exploration_names_the_key(capsys):
    assert list(explore_chat(records_the_id=False, counts_posts=False).left_out) == ["crash before return chat"]
    assert NAMED in capsys.readouterr().out


def test_a_key_from_a_step_is_not_named():
    assert explore_chat(records_the_id=True, counts_posts=True).left_out == {}
