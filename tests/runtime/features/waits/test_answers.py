"""An answer counts only for the question that its sender has seen, judged by what the bank gets."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass

import pytest
from tests.agents import new_agent

from actonce import CallableSink, NonRetryable, PayloadInvalid, WaitTimeout, WrongState
from actonce.features.waits.answers import Answers
from actonce.testing import Harness


def shop(handler):
    agent = new_agent("shop")
    agent.sink("desk", CallableSink(lambda body, key: None))
    agent.sink("bank", CallableSink(lambda body, key: None))
    agent.task("refunds")(handler)
    return Harness(agent)


async def note(euros):
    return euros


async def by_post(ctx, euros):
    await ctx.post("desk", f"Refund {euros} euros?")
    return await ctx.wait_for("approval", timeout="1d")


async def by_effect(ctx, euros):
    await ctx.effect("mail", note, euros)
    return await ctx.wait_for("approval", timeout="1d")


async def by_event(ctx, euros):
    ctx.emit({"type": "approval", "question": f"Refund {euros} euros?"})
    return await ctx.wait_for("approval", timeout="1d")


async def by_step(ctx, euros):
    await ctx.step("fill the inbox", note, euros)
    return await ctx.wait_for("approval", timeout="1d")


async def in_a_race(ctx, euros):
    await ctx.post("desk", f"Refund {euros} euros?")
    _, answer = await ctx.first(answer=ctx.wait_for("approval"), late=ctx.sleep("1d"))
    return answer


def two_refunds(ask):
    async def refunds(ctx, _):
        for euros in (5, 9000):
            with suppress(WaitTimeout):
                if await ask(ctx, euros):
                    await ctx.post("bank", euros)

    return shop(refunds)


@pytest.mark.parametrize("ask", [by_post, by_effect, by_event, by_step, in_a_race])
def test_a_second_yes_does_not_answer_the_next_question(ask):
    with two_refunds(ask) as bot:
        task = bot.submit("refunds", None)
        first = task.question()
        assert task.signal("approval", True)
        second = task.question()
        bot.skip("1m")  # it is suspended by now
        for sender in ({}, {"key": "another click"}, {"question": first}, {"key": first}, {"question": "made up"}):
            with pytest.raises(WrongState, match=f"changed nothing.*--question. The id is {second}"):
                task.signal("approval", True, **sender)
        assert bot.posts("bank") == [5]
        assert task.signal("approval", True, question=second)
        assert bot.posts("bank") == [5, 9000]


@pytest.mark.parametrize("ask", [by_post, by_event, in_a_race])
def test_a_yes_to_a_question_that_has_timed_out_is_refused(ask):
    with two_refunds(ask) as bot:
        task = bot.submit("refunds", None)
        first = task.question()
        bot.skip("25h")
        for question in (None, first):
            with pytest.raises(WrongState):
                task.signal("approval", True, question=question)
        assert bot.posts("bank") == []


def check_with_a_lagging_replica(monkeypatch):
    """A replica that has not heard of the second question accepts the second yes."""
    monkeypatch.setattr(Answers, "refusal", lambda *_: None)
    with two_refunds(by_post) as bot:
        task = bot.submit("refunds", None)
        assert [task.signal("approval", True) for _ in range(2)] == [True, True]
        assert bot.posts("bank") == [5]


def test_the_wait_ignores_a_wrong_answer_that_was_accepted(monkeypatch):
    check_with_a_lagging_replica(monkeypatch)


def test_a_wait_that_takes_any_accepted_answer_is_caught(monkeypatch, bug_patch):
    bug_patch.setattr(Answers, "counting_for", lambda *_: lambda signal: True)
    with pytest.raises(AssertionError, match="9000"):
        check_with_a_lagging_replica(monkeypatch)


def test_an_id_takes_one_answer():
    with two_refunds(by_post) as bot:
        task = bot.submit("refunds", None)
        first = task.question()
        assert task.signal("approval", True, question=first)
        assert not task.signal("approval", True, question=first)
        with pytest.raises(WrongState, match="already has another answer"):
            task.signal("approval", False, question=first)
        assert bot.posts("bank") == [5]


def test_early_answers_count_only_for_the_first_question_and_only_if_true_or_false():
    with two_refunds(by_post) as bot:
        task = bot.submit("refunds", None, delay="1m")
        for key, value in enumerate(["no", False, True, True]):
            task.signal("approval", value, key=key)
        bot.skip("2m")
        assert (bot.posts("bank"), len(bot.posts("desk"))) == ([], 2)
        task.signal("approval", True, question=task.question())
        assert bot.posts("bank") == [9000]


def test_an_answer_after_the_only_question_is_refused():
    async def refunds(ctx, _):
        await by_post(ctx, 5)
        await ctx.sleep("1h")

    with shop(refunds) as bot:
        task = bot.submit("refunds", None)
        task.signal("approval", True)
        for answer in (True, False):
            with pytest.raises(WrongState, match="is not open"):
                task.signal("approval", answer)


@pytest.mark.parametrize("names_id", [False, True])
def test_waiting_again_without_a_new_post_is_the_same_question(names_id):
    async def refunds(ctx, _):
        await ctx.post("desk", "Refund 5 euros?")
        while True:
            with suppress(WaitTimeout):
                return await ctx.wait_for("approval", timeout="1h")
            await ctx.step("check the order", note, 5)

    with shop(refunds) as bot:
        task = bot.submit("refunds", None)
        first = task.question()
        bot.skip("210m")
        task.signal("approval", True, question=first if names_id else None)
        assert task.result() is True


def test_two_people_can_approve_one_post():
    async def refunds(ctx, _):
        await ctx.post("desk", "Refund 5 euros?")
        return [await ctx.wait_for("approval"), await ctx.wait_for("approval")]

    with shop(refunds) as bot:
        task = bot.submit("refunds", None)
        task.signal("approval", True, key="ann")
        assert not task.signal("approval", True, key="ann")
        task.signal("approval", False, key="bob")
        assert task.result() == [True, False]


def test_parallel_waits_after_one_post_collect_the_answers_to_one_question():
    async def refunds(ctx, _):
        await ctx.post("desk", "Refund 5 euros?")
        return sorted(await asyncio.gather(*(ctx.wait_for("approval") for _ in range(3))))

    with shop(refunds) as bot:
        task = bot.submit("refunds", None)
        task.signal("approval", True, key="ann")
        bot.crash()
        task.signal("approval", False, key="bob")
        task.signal("approval", True, question=task.question())
        assert task.result(within="1m") == [False, True, True]


def test_parallel_questions_of_one_name_each_get_their_own_answer():
    async def refunds(ctx, _):
        async def ask(euros):
            await ctx.post("desk", f"Refund {euros} euros?", key=euros)
            return await ctx.wait_for("approval")

        return await asyncio.gather(ask(5), ask(9000))

    with shop(refunds) as bot:
        task = bot.submit("refunds", None)
        with pytest.raises(WrongState, match=r"The id is \w+ or \w+") as refusal:
            task.signal("approval", True)
        first, _, second = str(refusal.value).split()[-3:]
        task.signal("approval", False, question=second)
        task.signal("approval", True, question=first)
        assert task.result() == [True, False]


@pytest.mark.parametrize("returns", [None, bool])
@pytest.mark.parametrize("value", ["no", {"approved": False}, None, 1])
def test_an_approval_takes_only_true_or_false(value, returns):
    async def refunds(ctx, _):
        return await ctx.wait_for("approval:refund", returns=returns)

    with shop(refunds) as bot:
        task = bot.submit("refunds", None)
        with pytest.raises(PayloadInvalid, match="send true or false"):
            task.signal("approval:refund", value, key="click")
        task.signal("approval:refund", False, key="click")
        assert task.result() is False


@dataclass
class Decision:
    by: str


def test_a_typed_approval_and_other_signals_take_values():
    async def refunds(ctx, _):
        decision = await ctx.wait_for("approval", returns=Decision)
        return [decision.by, await ctx.wait_for("item"), await ctx.wait_for("item")]

    with shop(refunds) as bot:
        task = bot.submit("refunds", None)
        task.signal("approval", {"by": "ann"})
        first = task.question("item")
        task.signal("item", "tea")
        with pytest.raises(WrongState, match="is not open"):
            task.signal("item", "stale", question=first)
        task.signal("item", "cake")
        assert task.result() == ["ann", "tea", "cake"]


def test_a_handler_that_relays_clicks_is_refused_too():
    async def refunds(ctx, target):
        if target is None:
            return [await by_post(ctx, 5), await by_post(ctx, 9000)]
        try:
            return await ctx.signal(target, "approval", True)
        except WrongState:
            return "refused"

    with shop(refunds) as bot:
        task = bot.submit("refunds", None)
        assert [bot.submit("refunds", task.id).result() for _ in range(2)] == [True, "refused"]
        assert task.state == "held"


@pytest.mark.parametrize("name", ["paid", "approval"])
def test_an_answer_that_an_operator_has_voided_can_be_given_again_under_its_key(name):
    rates = [190]

    async def get_rate():
        return rates[-1]

    async def refunds(ctx, _):
        rate = await ctx.step("rate", get_rate)
        await ctx.wait_for(name)
        if rate > 100:
            raise NonRetryable("the rate is implausible")
        return rate

    with shop(refunds) as bot:
        task = bot.submit("refunds", None)
        voided = task.question(name)
        task.signal(name, True, key="event-1")
        rates.append(19)
        task.retry(from_step="rate", void_answers=True)
        with pytest.raises(WrongState, match="is not open"):
            task.signal(name, True, question=voided)
        assert task.signal(name, True, key="event-1")
        assert task.result() == 19
