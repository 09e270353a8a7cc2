"""A chat's user sees the name of a tool of the loop, and its arguments and result only if the program says so."""

import json

import pytest
from tests.marks import require
from tests.runtime.harness import run
from tests.simulation.chats import agui_client
from tests.simulation.chats.chatting import content, start
from tests.simulation.chats.ui_pages import Page, assert_reopens, reopen

pytestmark = pytest.mark.slow

DETAILS = ("segment-D", "a difficult customer", "ledger-7", "blocked for fraud", "receipt-9")
CALLS = [("find", {"segment": "segment-D"}), ("check", {"ledger": "ledger-7"}), ("refund", {"euros": 4000})]


async def open_desk(*, asks="by approve", shows_find=False, **options):
    """Of the three tools one succeeds, one fails, and one needs approval."""
    require("openai")
    from actonce.loop import ToolError, approve, run_turn

    async def find(ctx, segment: str) -> str:
        return "a difficult customer"

    async def check(ctx, ledger: str) -> str:
        raise ToolError("blocked for fraud")

    async def refund(ctx, euros: int) -> str:
        if asks == "by approve":
            await approve(ctx, "Refund?", timeout="10m")
        elif asks == "by an event":
            ctx.emit({"type": "approval", "name": "refund", "question": "Refund?"})
            await ctx.wait_for("approval")
        else:
            await approve(ctx, "Refund?", by="operator", timeout=5)
        return "receipt-9"

    async def model(ctx, messages):
        called = sum(message["role"] == "tool" for message in messages)
        if called == len(CALLS):
            return {"content": "Settled."}
        name, arguments = CALLS[called]
        return {"tool_calls": [{"id": name, "function": {"name": name, "arguments": json.dumps(arguments)}}]}

    async def reply(ctx, message):
        tools = [find, check, refund]
        if shows_find:
            options["tool_details"] = [find]
        return await run_turn(ctx, message, client=model, model="m", prompt="Help.", tools=tools, **options)

    user = await start(reply)
    await user.become_end_user()
    return user


def details_in(*read):
    return [text for text in DETAILS if text in json.dumps(read)]


async def with_chat_stream(user):
    """Each client returns what it has read at the question, and what it has read at the end."""
    task = await user.send("Refund it.")
    asked = await user.follow(task, until="approval")
    await user.ask("POST /signal", {"task": task, "name": "approval", "key": asked[-1]["key"], "value": True})
    return asked, await user.follow(task)


async def with_ai_sdk(user):
    page = Page(user)
    await page.say("Refund it.")
    await assert_reopens(page)
    asked = json.loads(json.dumps(page.messages))
    await page.click(True)
    await assert_reopens(page)
    return asked, page.messages


async def with_agui(user):
    require("ag_ui")
    asked = await agui_client.run_agent(user, "1", "Refund it.")
    return asked, await agui_client.run_agent(user, "2", resume=agui_client.answer(asked, {"approved": True}))


@pytest.mark.parametrize("asks", ["by approve", "by an event"])
@pytest.mark.parametrize("client", [with_chat_stream, with_ai_sdk, with_agui])
def test_a_user_sees_the_names_and_the_arguments_of_an_approval(client, asks):
    async def scenario():
        user = await open_desk(asks=asks)
        asked, ended = await client(user)
        assert all(text in json.dumps(asked) for text in ("find", "check", "refund", "4000"))
        assert "Settled." in json.dumps(ended)
        assert details_in(asked, ended, await user.turns(), (await reopen(user)).messages) == []

    run(scenario)


@pytest.mark.parametrize("client", [with_chat_stream, with_ai_sdk, with_agui])
def test_tool_details_show_everything(client):
    async def scenario():
        # AG-UI gets the approved call's result only if it sends that call back, and this client keeps no history.
        expected = DETAILS[:-1] if client is with_agui else DETAILS
        assert details_in(await client(await open_desk(tool_details=True))) == list(expected)

    run(scenario)


def test_a_client_of_openai_approves_and_reads_no_details():
    async def scenario():
        user = await open_desk()
        answers = []
        for text in ("Refund it.", "yes"):
            body = {"model": "reply", "messages": [{"role": "user", "content": text}], "stream": True}
            answers.append(await content(await user.request("POST /v1/chat/completions", body)))
        assert answers[-1] == "Settled."
        assert details_in(answers) == []

    run(scenario)


def test_a_call_that_the_staff_approve_keeps_its_arguments_private():
    async def scenario():
        user = await open_desk(asks="the staff")
        events = await user.follow(await user.send("Refund it."))
        parts = (await reopen(user)).messages[-1]["parts"]
        assert [event.get("arguments") for event in events if event["type"] == "tool_call"] == [None] * 3
        assert [part["input"] for part in parts if "input" in part] == [{}] * 3

    run(scenario)


def test_an_unanswered_card_is_still_marked_as_expired():
    async def scenario():
        user = await open_desk()
        await Page(user).say("Refund it.")
        await user.lab.lapse(601)
        [card] = [part for part in (await reopen(user)).messages[-1]["parts"] if part["type"] == "tool-refund"]
        assert (card["input"], card["callProviderMetadata"]) == ({"euros": 4000}, {"actonce": {"expired": True}})

    run(scenario)


def test_a_list_shows_the_details_of_its_tools_alone():
    async def scenario():
        seen = details_in(await with_chat_stream(await open_desk(shows_find=True)))
        assert "a difficult customer" in seen
        assert not {"ledger-7", "blocked for fraud", "receipt-9"}.intersection(seen)

    run(scenario)
