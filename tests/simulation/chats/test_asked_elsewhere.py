"""A chat's user answers only a question that was put to their chat."""

import asyncio
from contextlib import suppress

import pytest
from tests.runtime.harness import run
from tests.simulation.chats.chatting import person, start

from actonce import WaitTimeout

EVENT = {"type": "approval", "question": "Refund 40 euros?"}


async def look_up():
    return 40


async def post_then_wait(ctx, ask):
    await ask()


async def post_then_tell_the_user(ctx, ask):
    await ask()
    ctx.emit("I have asked my manager. Anything else?")


async def post_then_step(ctx, ask):
    await ask()
    await ctx.step("note", look_up)


async def wait_again_after_a_timeout(ctx, ask):
    await ask()
    with suppress(WaitTimeout):
        await ctx.wait_for("approval", timeout="1s")
    ctx.emit("My manager has not answered yet.")


async def approver_posts_after_the_adapters_event(ctx, ask):
    ctx.emit(EVENT)
    await ask()


async def event_after_a_post(ctx, ask):
    await ask()
    ctx.emit(EVENT)


async def own_question_after_a_post_and_a_step(ctx, ask):
    await ask()
    ctx.emit(f"Refund {await ctx.step('price', look_up)} euros?")


async def open_turn(lead_up):
    async def reply(ctx, message):
        await lead_up(ctx, lambda: ctx.post("desk", "Refund 40 euros?"))
        return f"Answer: {await ctx.wait_for('approval')}"

    operator = await start(reply, "a")
    user = await person(operator)
    task = await user.send("I want my money back.")
    await asyncio.sleep(30)  # it is suspended by now
    return operator, user, task


@pytest.mark.parametrize(
    "lead_up",
    [
        post_then_wait,
        post_then_tell_the_user,
        post_then_step,
        wait_again_after_a_timeout,
        approver_posts_after_the_adapters_event,
    ],
)
def test_the_user_cannot_answer_what_a_post_has_asked(lead_up):
    async def scenario():
        operator, user, task = await open_turn(lead_up)
        [row] = await operator.ask("GET /tasks?waiting_for=signal")
        question = row["waiting_for"][0]["id"]
        assert [turn["approvals"] for turn in await user.turns()] == [[]]
        yes = {"task": task, "name": "approval", "value": True}
        for fields in ({}, {"key": question}, {"question": question}):
            assert (await user.request("POST /signal", yes | fields)).status == 409
        await operator.ask("POST /signal", yes | {"value": False, "question": question})
        assert (await operator.ask(f"GET /result/{task}?wait=60"))["result"] == "Answer: False"

    run(scenario)


@pytest.mark.parametrize("lead_up", [event_after_a_post, own_question_after_a_post_and_a_step])
def test_a_turn_that_has_posted_can_still_ask_its_user(lead_up):
    async def scenario():
        operator, user, task = await open_turn(lead_up)
        [turn] = await user.turns()
        [card] = turn["approvals"]
        assert card["question"] == "Refund 40 euros?"
        await user.ask("POST /signal", {"task": task, "name": "approval", "value": True, "key": card["key"]})
        assert (await operator.ask(f"GET /result/{task}?wait=60"))["result"] == "Answer: True"

    run(scenario)


def test_a_users_answer_without_a_key_counts_only_for_the_first_question():
    async def scenario():
        async def ask_once_before(ctx, ask):
            ctx.emit({"type": "approval", "question": "Refund 5 euros?"})
            await ctx.wait_for("approval")
            ctx.emit(EVENT)

        _, user, task = await open_turn(ask_once_before)
        yes = {"task": task, "name": "approval", "value": True}
        await user.ask("POST /signal", yes)
        await asyncio.sleep(1)
        assert (await user.request("POST /signal", yes)).status == 409
        [turn] = await user.turns()
        assert [card["question"] for card in turn["approvals"]] == ["Refund 40 euros?"]

    run(scenario)
