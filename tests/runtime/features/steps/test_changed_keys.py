"""A program's own key that changes in a rerun stops the task. If the input changes too, it is only reported."""

import itertools

import pytest
from tests.agents import new_agent

from actonce import Effect, FileSink, Step, TaskFailed
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.facade.status.steps import finish
from actonce.testing import Harness, explore

STOPPED = "the same call under another key"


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
def test_the_same_call_under_another_key_stops_before_it_acts(act, place):
    with Harness(shop(act, place=place)) as bot:
        with pytest.raises(TaskFailed, match=f"call-0.*{STOPPED}.*ctx.uuid"):
            bot.submit("chat").result()
        assert len(Commands(bot._replica.engine).past_of(bot.tasks("chat")[0].id).actions) == 1


@pytest.mark.parametrize("act", [effect, post, child, step_with_post])
def test_the_key_of_another_item_is_only_reported(act, caplog):
    text = reported(shop(lambda ctx, key: act(ctx, key, order=key)))
    assert "call-0" in text
    assert f"task chat/1: {text}" in caplog.messages


def test_long_keys_fit_into_the_report():
    assert "call-0" in reported(shop(lambda ctx, key: post(ctx, key.ljust(200, "x"), order=key)))


def explore_chat(*, records_the_id, posts_the_id):
    agent = new_agent("shop")
    agent.sink("bank", FileSink("bank.jsonl"))
    calls = itertools.count()

    async def model():
        return f"call-{next(calls)}"

    @agent.task("chat")
    async def chat(ctx, _):
        key = await (ctx.step("model", model) if records_the_id else model())
        await post(ctx, key, order=key if posts_the_id else 7)

    def scenario(bot):
        bot.submit("chat").result()

    return explore(agent, scenario, only="crash before return chat")


def test_a_failed_trial_names_the_key():
    with pytest.raises(AssertionError, match=STOPPED):
        explore_chat(records_the_id=False, posts_the_id=False)


def test_a_passed_exploration_names_the_key(capsys):
    assert list(explore_chat(records_the_id=False, posts_the_id=True).left_out) == ["crash before return chat"]
    assert "has left it out" in capsys.readouterr().out


def test_a_key_from_a_step_is_not_named():
    assert explore_chat(records_the_id=True, posts_the_id=False).left_out == {}
