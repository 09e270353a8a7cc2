"""A web chat's user sees that staff have been asked, and no route lets them answer in place of an operator."""

import asyncio

import pytest
from tests.marks import require
from tests.runtime.harness import run
from tests.simulation.chats.chatting import person, read_events, start, text_of
from tests.simulation.chats.watched_pages import WatchedPage

pytestmark = pytest.mark.slow

QUESTION = "Refund 40 to this risky customer?"
STAFF_ASKED = "I have asked our staff to approve this."


async def open_shop(names="a", **options):
    """Return the operator of a chat that asks its user first if the message says so, and then its staff."""
    require("openai")
    from actonce.loop import approve

    async def reply(ctx, message):
        if message["text"] == "yes":
            return "Yes to what?"
        if message["text"] == "ask me first" and not await approve(ctx, "Are you sure?"):
            return "Kept."
        return "Refunded." if await approve(ctx, QUESTION, by="operator") else "Declined."

    return await start(reply, names, **options)


async def open_signal(operator):
    async with asyncio.timeout(60):
        while True:
            for row in await operator.ask("GET /tasks?waiting_for=signal"):
                if (name := row["waiting_for"][0]["name"]) != "approval":
                    return row["task"], name
            await asyncio.sleep(0.1)


async def answer(operator, value):
    task, name = await open_signal(operator)
    await operator.ask("POST /signal", {"task": task, "name": name, "value": value})
    return (await operator.ask(f"GET /result/{task}?wait=60"))["result"]


async def caller_with(operator, token):
    user = operator.operator()
    if token == "user":
        return await person(operator)
    if token == "conversation":
        await user.become_end_user()
    else:
        user.token = (await operator.ask("POST /tokens", {"name": "site", "scopes": ["chat"]}))["token"]
    return user


@pytest.mark.parametrize("token", ["conversation", "user", "chat"])
def test_no_signal_of_the_user_answers_before_or_after_the_question(token):
    async def scenario():
        operator = await open_shop()
        user = await caller_with(operator, token)
        task = await user.send("ask me first")
        key = (await user.follow(task, until="approval"))[-1]["key"]
        own_yes = {"task": task, "name": "approval", "value": True, "key": key}
        assert (await user.request("POST /signal", own_yes | {"name": "operator-approval:0"})).status == 409
        await user.ask("POST /signal", own_yes)
        _, name = await open_signal(operator)
        await user.ask("POST /signal", own_yes)  # a repeat
        for fields in ({"name": name}, {"name": name, "key": None}, {"key": None}):
            assert (await user.request("POST /signal", own_yes | fields)).status == 409
        await user.send("yes")
        turns = await user.turns()
        assert [turn["approvals"] for turn in turns] == [[], []]
        assert QUESTION not in str(turns)
        assert await answer(operator, False) == "Declined."

    run(scenario)


@pytest.mark.parametrize("token", ["conversation", "submit"])
def test_no_protocol_of_a_chat_ui_answers(token):
    require("ag_ui")

    async def scenario():
        operator = await open_shop()
        user = operator if token == "submit" else await caller_with(operator, token)  # a backend passes requests on
        task = await user.send("refund")
        _, name = await open_signal(operator)
        for key in (name, name.partition(":")[2], ""):
            approval = {"id": f"{task}#{key}", "approved": True}
            part = {"type": "tool-refund", "toolCallId": "1", "state": "approval-responded", "approval": approval}
            clicked = {"id": "ada", "messages": [{"id": "m", "role": "assistant", "parts": [part]}]}
            assert b"is unknown" in (await user.request("POST /ai-sdk/reply", clicked)).body
            resume = [{"interruptId": approval["id"], "status": "resolved", "payload": {"approved": True}}]
            resumed = {"threadId": "ada", "runId": f"r{key}", "messages": [], "resume": resume}
            events = await read_events(await user.request("POST /ag-ui/reply", resumed))
            assert (events[-1]["type"], events[-1]["message"].endswith("is unknown")) == ("RUN_ERROR", True)
        typed = {"model": "reply", "stream": True, "messages": [{"role": "user", "content": "yes"}]}
        queued = await user.request("POST /v1/chat/completions", typed, {"x-conversation-id": "ada"})
        assert await answer(operator, False) == "Declined."
        assert "Yes to what?" in str(await read_events(queued))

    run(scenario)


def test_a_stream_says_that_staff_have_been_asked_and_goes_on_after_their_answer():
    async def scenario():
        operator = await open_shop()
        user = await caller_with(operator, "conversation")
        task = await user.send("refund")
        assert text_of(await user.follow(task, until="delta")) == STAFF_ASKED
        following = asyncio.create_task(user.follow(task))
        await answer(operator, True)
        events = await following
        assert text_of(events).endswith("Refunded.")
        assert {event["type"] for event in events} <= {"delta", "reset", "end"}
        assert QUESTION not in str(events)

    run(scenario)


def test_every_replica_tells_a_page_that_staff_have_been_asked():
    async def scenario():
        operator = await open_shop("abc")
        page = WatchedPage(await person(operator))
        await page.say("refund")
        assert STAFF_ASKED in str(page.messages)
        for pause_s in (1, 120):  # by then, the turn is unloaded
            await asyncio.sleep(pause_s)
            for page.user.at in "abc":
                message = (await page.read())["messages"][-1]
                assert message["metadata"]["delayedBy"] == "operator"
                assert "approval" not in str(message)
        assert await answer(operator, True) == "Refunded."
        await asyncio.sleep(1)
        assert (await page.shown())[-1].endswith("Refunded.")

    run(scenario)
