"""The UI message stream of Vercel's AI SDK. `tests/integrations/chats/` has the official client."""

import asyncio
from contextlib import suppress

import pytest
from tests.runtime.harness import run
from tests.simulation.chats.chatting import Shop, read_events, start

from actonce import WaitTimeout
from actonce.server.http.chats.messages import ACTED_NOTICE


def said(text, name="1"):
    return {"id": name, "role": "user", "parts": [{"type": "text", "text": text}]}


def asked(chunks, approved=None):
    """The message that the client makes of these chunks, and of the user's click."""
    (request,) = (one for one in chunks if one["type"] == "tool-approval-request")
    state = "approval-requested" if approved is None else "approval-responded"
    approval = {"id": request["approvalId"], "approved": approved}
    part = {"type": "tool-buy", "toolCallId": request["toolCallId"], "state": state, "approval": approval}
    return {"id": "answer", "role": "assistant", "parts": [part]}


async def post(user, *messages, **fields):
    return await user.request("POST /ai-sdk/reply", {"id": "ada", "messages": messages, **fields})


async def send(user, *messages, **fields):
    return (await read_events(await post(user, *messages, **fields)))[:-1]


async def resume(user):
    return (await read_events(await user.request("GET /ai-sdk/reply/ada/stream")))[:-1]


def text(chunks):
    return "".join(one.get("delta", "") for one in chunks)


@pytest.mark.parametrize("history", ["agent", "client"])
def test_a_lost_answer_is_resumed_anywhere_and_never_bought_again(history):
    async def scenario():
        shop = Shop()
        user = await start(shop.reply, "abc", history=history)
        assert (await user.request("GET /ai-sdk/reply/ada/stream")).status == 204
        assert (await post(user, said("buy"))).on_leave is None
        for user.at in "bc":
            assert await resume(user) == await send(user, said("buy"))
        assert text(await send(user, said("buy"), trigger="regenerate-message")) == f"{ACTED_NOTICE}\n\nBought."
        assert shop.bought == 1
        assert (await post(user, said("edited"), messageId="1")).status == (200 if history == "client" else 409)

    run(scenario)


def test_a_token_stops_and_reads_only_its_own_chat():
    async def scenario():
        shop = Shop()
        user = await start(shop.reply, "ab", history="client")
        await user.become_end_user()
        response = await post(user, said("buy"))
        user.at = "b"
        await user.ask("POST /ai-sdk/reply/ada/stop", {})
        assert (await read_events(response))[-2] == {"type": "abort"}
        await asyncio.sleep(10)
        assert shop.bought == 0
        assert text(await send(user, said("buy"), trigger="regenerate-message")) == "Bought."
        for line in ("POST /ai-sdk/reply/bob/stop", "GET /ai-sdk/reply/bob/stream", "POST /ai-sdk/reply"):
            assert (await user.request(line, {"id": "bob", "messages": [said("hi")]})).status == 403

    run(scenario)


def test_an_approval_is_clicked_or_typed():
    async def scenario():
        shop = Shop()
        user = await start(shop.reply, history="client")
        question = await send(user, said("ask"))
        assert (await post(user, said("ask"), asked(question, True), id="bob")).status == 404
        denied = await send(user, said("ask"), asked(question, False))
        assert (denied[1]["type"], text(denied)) == ("tool-output-denied", "Not bought.")
        question = await send(user, said("ask", "2"))
        typed = await send(user, said("ask", "2"), asked(question), said("yes", "3"))
        assert typed[0]["messageId"] != question[0]["messageId"]
        assert await resume(user) == typed
        assert shop.bought == 1

    run(scenario)


def test_a_late_approval_is_not_shown_as_carried_out():
    async def handler(ctx, message):
        ctx.emit({"type": "tool_call", "id": "unfinished", "name": "search"})
        with suppress(WaitTimeout):
            await ctx.wait_for("approval", timeout=5)

    async def scenario():
        user = await start(handler)
        question = await send(user, said("go"))
        assert [one["type"] for one in question[-5:-3]] == ["start-step", "tool-input-available"]
        await asyncio.sleep(10)
        assert (await send(user, said("go"), asked(question, True)))[1]["type"] == "tool-output-error"

    run(scenario)
