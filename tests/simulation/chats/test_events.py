"""Failed tools, reasoning and approval cards, in each protocol, live and in a reopened chat."""

import asyncio

import pytest
from tests.runtime.harness import run
from tests.simulation.chats.agui_client import interrupts, run_agent
from tests.simulation.chats.chatting import content, read_events, start
from tests.simulation.chats.ui_pages import Page, assert_reopens, reopen, screen

from actonce.features.chats.passages import NOTE_BYTES_MAX, passage_notes
from actonce.server.http.chats.ai_sdk_parts import NO_LONGER_OPEN

TEA = {"item": "tea"}
CALL = {"type": "tool_call", "id": "c1", "name": "buy"}
ASK = {"type": "approval", "name": "buy", "question": "Buy tea?"}
FAILURE = {"type": "tool_result", "id": "c1", "name": "buy", "failed": True}


def reasoning(text):
    return {"type": "reasoning", "text": text}


def emitting(*events):
    """A handler that waits after each approval."""

    async def handler(ctx, message):
        for event in events:
            ctx.emit(event)
            await asyncio.sleep(0.1)
            if isinstance(event, dict) and event["type"] == "approval":
                await ctx.wait_for("approval")
        return "Done."

    return handler


THINKING = emitting(
    reasoning("They want "), reasoning("tea."), "Let me see.", CALL, FAILURE, reasoning("It is out."), "Done."
)


def tool_parts(page):
    return [part for part in page.messages[-1]["parts"] if "toolCallId" in part]


@pytest.mark.parametrize(
    ("options", "shown"),
    [
        ({}, "Let me see. | output-error | Done."),
        ({"show_reasoning": True}, "They want tea. | Let me see. | output-error | It is out. | Done."),
    ],
)
def test_a_page_shows_reasoning_in_its_place_only_if_the_chat_opts_in(options, shown):
    async def scenario():
        page = Page(await start(THINKING, "ab", **options))
        await page.say("tea")
        assert screen(page.messages)[-1] == shown
        page.user.at = "b"
        await assert_reopens(page)
        resumed = await reopen(page.user)
        await resumed.resume()
        assert resumed.messages[-1]["parts"] == page.messages[-1]["parts"]
        assert await page.user.turns("answer") == [("Done.",)]

    run(scenario)


def test_the_other_protocols_have_reasoning_and_failed_tools_apart_from_the_text():
    async def scenario():
        user = await start(THINKING, show_reasoning=True)
        events = await user.follow(await user.send("tea"))
        assert "".join(one["text"] for one in events if one["type"] == "reasoning") == "They want tea.It is out."
        assert FAILURE in events

        events = await run_agent(user, "1", "tea")
        kinds = [one["type"].removeprefix("REASONING_") for one in events[1:8]]
        assert kinds == ["START", "MESSAGE_START", *["MESSAGE_CONTENT"] * 2, "MESSAGE_END", "END", "TEXT_MESSAGE_START"]
        (result,) = (one for one in events if one["type"] == "TOOL_CALL_RESULT")
        assert (result["content"], result["metadata"]) == ("the tool has failed", {"failed": True})

        request = {"model": "reply", "messages": [{"role": "user", "content": "tea"}]}
        *chunks, _ = await read_events(await user.request("POST /v1/chat/completions", request | {"stream": True}))
        deltas = [chunk["choices"][0]["delta"] for chunk in chunks]
        assert "".join(one.get("reasoning_content", "") for one in deltas) == "They want tea.It is out."
        assert "".join(one.get("content", "") for one in deltas) == "Let me see.\n\nDone."
        assert await content(await user.request("POST /v1/chat/completions", request)) == "Done."

    run(scenario)


def test_reasoning_within_a_paragraph_leaves_the_text_as_it_is():
    async def scenario():
        handler = emitting("Do", reasoning("Hm."), "ne.", {"type": "message", "text": "Done."})
        page = Page(await start(handler, show_reasoning=True))
        await page.say("tea")
        assert screen(page.messages)[-1] == "Do | Hm. | ne."
        assert screen((await reopen(page.user)).messages)[-1] == "Hm. | Done."

    run(scenario)


def test_a_takeover_does_not_show_the_same_reasoning_twice():
    async def handler(ctx, message):
        ctx.emit(reasoning("First."))
        await asyncio.sleep(20)
        ctx.emit(reasoning(" Second."))
        return "Done."

    async def scenario():
        user = await start(handler, "abc", show_reasoning=True)
        task = await user.send("tea")
        await asyncio.sleep(1)
        owner = user.avoid_owner(task)
        page = Page(user)
        resuming = asyncio.create_task(page.resume())
        await asyncio.sleep(1)
        user.lab.restart(owner)
        await resuming
        assert screen(page.messages) == ["First. Second. | Done."]

    run(scenario)


def test_long_reasoning_is_shortened_before_the_result_of_a_tool():
    async def scenario():
        result = {"type": "tool_result", "id": "c1", "result": "r" * 7000}
        page = Page(await start(emitting(*[reasoning("想" * 10_000)] * 9, CALL, result), show_reasoning=True))
        await page.say("tea")
        _, reasoned, tool, _ = (await reopen(page.user)).messages[-1]["parts"]
        assert (tool["output"], "[shortened]" in reasoned["text"]) == (result["result"], True)
        task = page.messages[-1]["id"].partition("#")[0]
        assert len(passage_notes(page.user.lab.engine("a").ledger.view_of(task).steps_of(task))[0]) <= NOTE_BYTES_MAX

    run(scenario)


@pytest.mark.parametrize("error", ["sold out", NO_LONGER_OPEN])
def test_an_approved_tool_that_fails_does_not_look_like_a_closed_approval(error):
    async def scenario():
        page = Page(await start(emitting(CALL, ASK, FAILURE | {"result": error})))
        await page.say("tea")
        await page.click(True)
        (part,) = tool_parts(page)
        assert (part["state"], part["errorText"]) == ("output-error", f"the tool has failed: {error}")
        assert part["approval"]["approved"] is True
        await assert_reopens(page)

    run(scenario)


@pytest.mark.parametrize(
    "events",
    [
        (CALL, ASK | {"id": "c1", "arguments": TEA}),
        (CALL, ASK | {"arguments": TEA}),
        (CALL | {"arguments": TEA}, ASK),
        (CALL | {"arguments": TEA}, {"type": "approval", "id": "c1", "question": "Buy tea?"}),
        (CALL | {"arguments": {"item": "cake"}}, ASK | {"id": "c1", "arguments": TEA}),
    ],
)
def test_a_call_and_its_approval_are_one_card_with_the_question_and_the_arguments(events):
    async def scenario():
        page = Page(await start(emitting(*events, {"type": "tool_result", "id": "c1", "result": "bought"})))
        await page.say("tea")
        assert [(one["type"], one["title"], one["input"]) for one in tool_parts(page)] == [
            ("tool-buy", "Buy tea?", TEA)
        ]
        await assert_reopens(page)
        (interrupt,) = interrupts(await run_agent(page.user, "1"))
        assert interrupt["metadata"]["arguments"] == '{"item": "tea"}'
        await page.click(True)
        assert [one["output"] for one in tool_parts(page)] == ["bought"]
        await assert_reopens(page)

    run(scenario)


@pytest.mark.parametrize(
    "events",
    [
        (CALL | {"arguments": TEA}, CALL | {"id": "c2", "arguments": {"item": "cake"}}, ASK),
        (CALL | {"arguments": TEA}, FAILURE, ASK),
        (CALL | {"arguments": TEA}, ASK | {"arguments": {"item": "cake"}}),
    ],
)
def test_an_approval_gets_a_card_of_its_own_if_its_call_is_unclear(events):
    async def scenario():
        page = Page(await start(emitting(*events)))
        await page.say("tea")
        *calls, card = tool_parts(page)
        assert card["input"] == events[-1].get("arguments", {})
        assert {call["state"] for call in calls} in ({"input-available"}, {"output-error"})

    run(scenario)
