"""`Harness.lose_answer`, and tasks that pause for a doubt."""

import asyncio
import re
import threading

import pytest
from tests.agents import new_agent

from actonce import CallableSink, ConfigError, Effect, TaskFailed, WrongState
from actonce.testing import Harness

CHARGE_KEY = "shop/pay/test-1-000001/charge#0"


def announcer(**options):
    agent = new_agent("shop", sinks={"room": CallableSink(print, **options)})

    @agent.task("say", retries=0)
    async def say(ctx, texts):
        return [await ctx.post("room", text) for text in texts]

    return agent


async def answer_in_a_thread(virtual_s):
    is_due = threading.Event()
    asyncio.get_running_loop().call_later(virtual_s, is_due.set)
    await asyncio.to_thread(is_due.wait, 60)
    return "payment-1"


def till(effect, charge):
    agent = new_agent("shop")

    @agent.task("pay", retries=0)
    async def pay(ctx, euros):
        return await ctx.effect(effect, charge, euros)

    return agent


@pytest.mark.parametrize("strict", [False, True])
@pytest.mark.parametrize(("result", "receipt"), [(0, 0), (None, None), ({"id": 7}, {"id": 7})])
def test_a_post_waits_for_the_operators_result(result, receipt, strict):
    with Harness(announcer(), strict=strict) as bot:
        bot.lose_answer("post room#2")
        task = bot.submit("say", ["a", "b", "c"])
        bot.crash()
        bot.skip("1d")
        assert bot.posts() == ["a", "b"]
        task.resolve("posted", result=result)
        assert task.result()[1] == receipt
        assert bot.posts() == ["a", "b", "c"]


@pytest.mark.parametrize("strict", [False, True])
def test_no_receipt_is_invented_if_the_operator_gives_none(strict):
    with Harness(announcer(), strict=strict) as bot:
        bot.lose_answer("post room#2")
        task = bot.submit("say", ["a", "b", "c"])
        task.resolve("posted")
        with pytest.raises(TaskFailed, match="An operator has given none"):
            task.result()
        assert bot.posts() == ["a", "b", "c"]


def test_none_is_a_late_result_too():
    with Harness(announcer()) as bot:
        bot.lose_answer("post room")
        task = bot.submit("say", ["a"])
        task.resolve("posted")
        task.resolve("posted", result=None)
        task.retry()
        assert (task.result(), bot.posts()) == ([None], ["a"])


def test_none_beside_another_answer_is_no_result():
    with Harness(announcer()) as bot:
        bot.lose_answer("post room")
        task = bot.submit("say", ["a"])
        task.resolve("resend", result=None)
        assert (task.state, bot.posts()) == ("done", ["a", "a"])


def test_a_stand_in_finds_a_post_under_its_short_key():
    with Harness(announcer(lookup=print, short_key=True)) as bot:
        bot.lose_answer("post room")
        (receipt,) = bot.submit("say", ["a"]).result()
        assert [post.key for post in bot.sent] == [receipt["id"]]
        assert re.fullmatch("[0-9a-f]{32}", receipt["id"])


def test_a_sink_that_lags_is_not_sent_the_post_again_too_early():
    sink = CallableSink(print, lookup=lambda key: None, lookup_lag_s=3600)
    with Harness(announcer(), sinks={"room": sink}) as bot:
        bot.lose_answer("post room")
        bot.submit("say", ["a"]).result(within="2h")
        first, second = bot.sent
        assert (second.at - first.at).total_seconds() >= 3600


def test_an_effect_happens_before_its_answer_is_lost():
    charges = []
    with Harness(till("charge", lambda euros: charges.append(euros))) as bot:
        bot.lose_answer("effect charge")
        task = bot.submit("pay", 40)
        with pytest.raises(AssertionError, match="doubt"):
            task.result()
        with pytest.raises(WrongState, match="posted"):
            task.resolve("skip", result=1)
        task.resolve("skip")
        with pytest.raises(TaskFailed, match="EffectFailed"):
            task.result()
    assert charges == [40]


@pytest.mark.parametrize("strict", [False, True])
def test_a_task_rests_while_its_lookup_keeps_failing(strict):
    is_down = True

    def find(key):
        if is_down:
            raise ConnectionRefusedError
        return key == CHARGE_KEY and "payment-1"

    with Harness(till(Effect("charge", lookup=find), str), strict=strict) as bot:
        bot.lose_answer("effect charge")
        task = bot.submit("pay", 40)
        bot.skip("20m")
        is_down = False
        assert task.result(within="1h") == "payment-1"


def test_the_clock_waits_for_the_lookup_of_a_cancelled_task():
    found = []

    async def find(key):
        return found and key == CHARGE_KEY and await answer_in_a_thread(0.2)

    with Harness(till(Effect("charge", lookup=find, lookup_lag="1h"), str)) as bot:
        bot.lose_answer("effect charge")
        task = bot.submit("pay", 40)
        task.cancel()
        found.append("payment-1")
        bot.skip("5m")
        with pytest.raises(WrongState, match="no effect that is in doubt"):
            task.resolve("posted")


def test_the_clock_waits_for_a_call_that_outlasts_its_handler():
    agent = new_agent("shop")

    @agent.task("pay")
    async def pay(ctx, _):
        return await asyncio.wait_for(ctx.effect("charge", answer_in_a_thread, 0.6), 0.3)

    with Harness(agent) as bot:
        assert bot.submit("pay").result() == "payment-1"


def test_an_answer_that_is_never_lost_fails_the_test():
    with pytest.raises(AssertionError, match="post desk"), Harness(announcer()) as bot:
        bot.lose_answer("post desk")


@pytest.mark.parametrize("action", ["step draft", "room", "postroom", None])
def test_only_an_action_can_lose_its_answer(action):
    with Harness(announcer()) as bot, pytest.raises(ConfigError):
        bot.lose_answer(action)


def test_a_failing_lookup_is_logged_once(caplog):
    lookups = []

    def lookup(key):
        lookups.append(key)
        raise ValueError("an answer that says nothing")

    agent = announcer(lookup=lookup)
    with Harness(agent, sinks=agent.sinks) as bot:
        bot.lose_answer("post room")
        assert bot.submit("say", ["hello"], key=1).state == "running"
    (line,) = (message for message in caplog.messages if "lookup failed" in message)
    assert line.startswith("effect say/1/#1 stays in doubt")
    assert "an answer that says nothing" in line
    assert len(lookups) > 1
