"""With `interrupt_approvals`, a message typed during an approval becomes the next turn, and approves nothing."""

import asyncio
from contextlib import suppress

import pytest
from tests.runtime.harness import run
from tests.simulation.chats.agui_client import answer, run_agent, written
from tests.simulation.chats.cafe import open_cafe, task_of
from tests.simulation.chats.chatting import content
from tests.simulation.chats.ui_pages import Page, reopen, screen

from actonce.server.http.chats.messages import ENDED_AFTER_ACTION

TEA = "Yes, but make it a tea"
INTERRUPTED = [("ask buy", "stopped"), (TEA, "done")]


async def asking(user, text="ask buy"):
    page = Page(user)
    await page.say(text)
    return page


async def send_again(page):
    del page.messages[2:]
    await page.say(TEA, name="tea")


def test_the_message_is_the_next_turn_and_a_late_click_buys_nothing():
    async def scenario():
        cafe, user = await open_cafe("ab")
        page = await asking(user)
        stale = await reopen(user)
        user.at = "b"
        await page.say(TEA)
        asked = {"role": "assistant", "content": "Buy it?", "turn": task_of(page.messages[1]), "state": "stopped"}
        assert cafe.last["messages"][1:] == [asked, {"role": "user", "content": TEA}]
        await stale.click(True)
        assert screen((await reopen(user)).messages) == ["ask buy", "Buy it? | output-error", TEA, "I know []."]
        assert cafe.bought == 0

    run(scenario)


def test_the_model_hears_of_an_action_before_the_interrupted_approval():
    async def scenario():
        cafe, user = await open_cafe()
        await (await asking(user, "buy ask")).say(TEA)
        assert cafe.last["messages"][1]["content"].endswith(ENDED_AFTER_ACTION)

    run(scenario)


@pytest.mark.parametrize(("has_seen_it", "bought", "texts"), [(True, 1, ["ask buy"]), (False, 0, ["ask buy", "yes"])])
def test_a_plain_yes_answers_only_a_question_that_its_page_shows(has_seen_it, bought, texts):
    async def scenario():
        cafe, user = await open_cafe()
        page = await asking(user)
        await (page if has_seen_it else Page(user)).say("yes")
        assert (cafe.bought, [text for (text,) in await user.turns("text")]) == (bought, texts)

    run(scenario)


def test_a_message_during_a_running_turn_only_waits_for_it():
    async def scenario():
        _, user = await open_cafe()
        await user.send("slow")
        await asyncio.sleep(1)
        await (await reopen(user)).say(TEA)
        assert await user.turns("state") == [("done",), ("done",)]

    run(scenario)


@pytest.mark.parametrize("protocol", ["plain", "openai", "ag-ui"])
def test_a_message_by_another_protocol_interrupts_too(protocol):
    async def scenario():
        _, user = await open_cafe(history="agent", pass_turn_ids=False)
        await asking(user)
        if protocol == "plain":
            await user.follow(await user.send(TEA))
        elif protocol == "openai":
            request = {"model": "reply", "user": "ada", "messages": [{"role": "user", "content": TEA}]}
            await content(await user.request("POST /v1/chat/completions", request))
        else:
            await run_agent(user, "1", TEA)
        assert await user.turns("text", "state") == INTERRUPTED

    run(scenario)


def test_a_message_that_comes_with_the_answer_to_an_interrupt_does_not_overtake_it():
    async def scenario():
        cafe, user = await open_cafe()
        asked = await run_agent(user, "1", messages=written("ask buy"))
        await run_agent(user, "2", messages=written("ask buy", "thanks"), resume=answer(asked, True))
        assert (cafe.bought, await user.turns("state")) == (1, [("done",), ("done",)])

    run(scenario)


def test_a_late_copy_of_the_message_leaves_the_next_approval_open():
    async def scenario():
        _, user = await open_cafe("ab")
        page = await asking(user)
        await page.say(TEA, name="tea")
        await page.say("ask buy")
        user.at = "b"
        await send_again(page)
        assert await user.turns("text", "state") == [*INTERRUPTED, ("ask buy", "waiting")]

    run(scenario)


@pytest.mark.parametrize("fault", ["kill", "partition"])
@pytest.mark.parametrize("after_s", [0, 0.002, 0.01, 0.05, 0.2])
def test_the_message_counts_once_if_its_replica_fails_and_the_page_repeats_it(fault, after_s):
    async def scenario():
        cafe, user = await open_cafe("abc", guard="majority")
        page = await asking(user)
        saying = asyncio.create_task(page.say(TEA, name="tea"))
        await asyncio.sleep(after_s)
        (user.lab.kill if fault == "kill" else user.lab.isolate)("a")
        await asyncio.sleep(0.5)
        saying.cancel()
        with suppress(asyncio.CancelledError):
            await saying
        user.at = "b"
        await asyncio.sleep(10)
        await send_again(page)
        assert screen(page.messages)[-1] == "I know []."
        user.lab.start("a") if fault == "kill" else user.lab.heal()
        await asyncio.sleep(30)
        for user.at in "abc":
            assert await user.turns("text", "state") == INTERRUPTED
        assert cafe.bought == 0

    run(scenario)


def test_the_model_hears_of_a_purchase_that_the_majority_made_while_the_message_was_cut_off():
    async def scenario():
        cafe, user = await open_cafe("abc", guard="majority")
        clicking = await asking(user, "ask buy ask")
        await asyncio.sleep(1)
        typing = await reopen(user)
        user.at = "b"
        user.lab.isolate("b")
        with pytest.raises(AssertionError, match="try again later"):
            await typing.say(TEA, name="tea")
        user.at = "a"
        await clicking.click(True)
        user.lab.heal()
        await asyncio.sleep(10)
        await send_again(typing)
        assert (cafe.bought, cafe.last["text"]) == (1, TEA)
        assert cafe.last["messages"][1]["content"].endswith(ENDED_AFTER_ACTION)

    run(scenario)


def test_a_minority_refuses_the_message_and_the_approval_stays_open():
    async def scenario():
        _, user = await open_cafe("abc", guard="majority")
        page = await asking(user)
        user.lab.isolate("a")
        await asyncio.sleep(5)
        with pytest.raises(AssertionError, match="try again later"):
            await page.say(TEA)
        user.lab.heal()
        await asyncio.sleep(30)
        assert await user.turns("text", "state") == [("ask buy", "waiting")]

    run(scenario)
