"""An answer counts only for the question that its user saw."""

import asyncio

import pytest
from tests.runtime.harness import run
from tests.simulation.chats.chatting import content, start

from actonce.core.app import VERSION_VARIABLE
from actonce.features.waits.answers import Answers


async def open_approval(user):
    await asyncio.sleep(1)
    [(approvals,)] = await user.turns("approvals")
    return approvals[0]


async def answer(user, task, approval, value):
    body = {"task": task, "name": approval["signal"], "key": approval["key"], "value": value}
    return (await user.request("POST /signal", body)).status


async def ask(ctx, question, **options):
    ctx.emit({"type": "approval", "question": question})
    return await ctx.wait_for("approval", **options)


async def in_branches(ctx, message):
    return await asyncio.gather(ask(ctx, "5?"), ask(ctx, "500?"))


async def announced_together(ctx, message):
    for question in ("5?", "500?"):
        ctx.emit({"type": "approval", "question": question})
    return [await ctx.wait_for("approval"), await ctx.wait_for("approval")]


def test_questions_with_one_signal_get_their_own_answers():
    async def scenario():
        user = await start(in_branches)
        task = await user.send("go")
        for question in ("5?", "500?"):
            approval = await open_approval(user)
            assert approval["question"] == question
            assert await answer(user, task, approval, question == "5?") == 202
        assert (await user.follow(task))[-1]["answer"] == "[true, false]"

    run(scenario)


@pytest.mark.parametrize("is_lagging", [False, True])
def test_a_late_answer_does_not_approve_the_next_question(is_lagging, monkeypatch):
    if is_lagging:  # as at a replica that has not heard of the second question
        monkeypatch.setattr(Answers, "refusal", lambda *args: None)

    async def handler(ctx, message):
        try:
            return await ask(ctx, "5?", timeout=5)
        except TimeoutError:
            return await ask(ctx, "500?")

    async def scenario():
        user = await start(handler)
        task = await user.send("go")
        first = await open_approval(user)
        await asyncio.sleep(4.5)
        assert await answer(user, task, first, True) == (202 if is_lagging else 409)
        assert (await open_approval(user))["question"] == "500?"

    run(scenario)


def test_two_questions_for_one_wait_fail_the_turn():
    async def scenario():
        user = await start(announced_together)
        end = (await user.follow(await user.send("go")))[-1]
        assert "give each its own signal" in await user.error(end["task"])

    run(scenario)


def test_a_question_that_a_deploy_has_changed_is_asked_again():
    amounts = [5]

    async def handler(ctx, message):
        return [amounts[-1], await ask(ctx, f"{amounts[-1]}?")]

    async def scenario():
        user = await start(handler, "abc")
        task = await user.send("go")
        for question in ("5?", "500?"):
            await asyncio.sleep(10)
            amounts.append(500)
            approval = await open_approval(user)
            assert approval["question"] == question
            assert await answer(user, task, approval, question == "5?") == 202
        assert (await user.follow(task))[-1]["answer"] == "[500, false]"

    run(scenario)


@pytest.mark.parametrize("later_amount", [5, 500])
def test_a_deploy_cannot_change_what_was_approved_earlier(later_amount):
    amounts = [5]

    async def handler(ctx, message):
        return [amounts[-1], await ask(ctx, f"{amounts[-1]}?"), await ask(ctx, "Sure?")]

    async def scenario():
        user = await start(handler)
        task = await user.send("go")
        await answer(user, task, await open_approval(user), True)
        await asyncio.sleep(10)
        amounts.append(later_amount)
        await answer(user, task, await open_approval(user), True)
        return (await user.follow(task))[-1]["answer"] or await user.error(task)

    outcome = run(scenario)
    assert outcome == "[5, true, true]" if later_amount == 5 else "'5?' was answered" in outcome


@pytest.fixture
def prices(monkeypatch):
    """Its last item is the price. Calling `prices.deploy` is a deploy of another file than the handler's."""

    class Prices(list):
        def deploy(self, price):
            self.append(price)
            monkeypatch.setenv(VERSION_VARIABLE, str(price))

    return Prices([585])


def booking(prices, form):
    async def handler(ctx, message):
        question = f"Book for {prices[-1]}?"
        ctx.emit({"type": "approval", "question": question} if form == "event" else question)
        return [prices[-1], await ctx.wait_for("approval")]

    return handler


@pytest.mark.parametrize("form", ["event", "text"])
@pytest.mark.parametrize("by", ["button", "operator"])
def test_a_yes_to_another_price_is_void_after_a_deploy(prices, form, by):
    async def say_yes(user, task):
        approval = await open_approval(user)
        await answer(user, task, approval | ({} if by == "button" else {"key": None}), True)
        await asyncio.sleep(10)
        return approval

    async def scenario():
        user = await start(booking(prices, form), "abc")
        task = await user.send("go")
        await asyncio.sleep(10)
        prices.deploy(595)
        first = await say_yes(user, task)
        await answer(user, task, first, True)  # a late click on the old button
        second = await say_yes(user, task)
        assert (first["question"], second["question"]) == ("Book for 585?", "Book for 595?")
        assert (await user.follow(task))[-1]["answer"] == "[595, true]"

    run(scenario)


def test_a_price_in_the_text_before_an_event_counts_too(prices):
    async def handler(ctx, message):
        ctx.emit(f"That is {prices[-1]}.")
        return await ask(ctx, "Book it?")

    async def scenario():
        user = await start(handler)
        task = await user.send("go")
        first = await open_approval(user)
        prices.deploy(595)
        epoch = user.lab.state(task).epoch
        user.lab.restart("a")
        await user.lab.sure(lambda: user.lab.state(task).waiting.epoch > epoch)  # the new code waits too
        await answer(user, task, first, True)
        assert (await open_approval(user))["key"] != first["key"]

    run(scenario)


@pytest.mark.parametrize("form", ["event", "text"])
def test_a_no_stands_after_a_deploy(prices, form):
    async def scenario():
        user = await start(booking(prices, form))
        task = await user.send("go")
        await asyncio.sleep(10)
        prices.deploy(595)
        await answer(user, task, await open_approval(user), False)
        assert (await user.follow(task))[-1]["answer"] == "[595, false]"

    run(scenario)


@pytest.mark.parametrize("form", ["event", "text"])
@pytest.mark.parametrize("stream", [False, True])
def test_a_client_that_says_yes_to_the_old_price_is_shown_the_new_one(prices, form, stream):
    async def scenario():
        user = await start(booking(prices, form))

        async def say(text):
            body = {"model": "reply", "user": "ada", "stream": stream, "messages": [{"role": "user", "content": text}]}
            said = await content(await user.request("POST /v1/chat/completions", body))
            await asyncio.sleep(10)
            return said

        assert "Book for 585?" in await say("go")
        prices.deploy(595)
        assert "Book for 595?" in await say("yes")
        assert "[595, true]" in await say("yes")

    run(scenario)
