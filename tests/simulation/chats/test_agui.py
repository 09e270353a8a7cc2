"""AG-UI's rules for interrupts and repeats. `tests/integrations/chats/test_chat_clients.py` has the official client."""

import asyncio
import sys
from contextlib import suppress

import pytest
from tests.runtime.harness import run
from tests.simulation.chats.agui_client import answer, interrupts, run_agent, written
from tests.simulation.chats.chatting import Shop, echo, refund, start

from actonce import WaitTimeout
from actonce.server.http.chats import agui_runs
from actonce.server.http.chats.conversation import UNDISCLOSED
from actonce.server.http.chats.messages import Utterance
from actonce.server.http.routes import agui


def test_an_interrupt_takes_one_clear_answer_from_its_own_thread():
    async def scenario():
        user = await start(refund, "abc")
        first = await run_agent(user, "1", "refund")
        assert [(one["reason"], one["message"]) for one in interrupts(first)] == [("confirmation", "Refund 5 euros?")]
        unclear = [{"resume": answer(first, one)} for one in ("no", 1, None, {"approved": True, "editedArgs": {}})]
        for fields in (*unclear, {"text": "hello?"}, {"resume": answer(first, True), "threadId": "bob"}):
            assert (await run_agent(user, "2", **fields))[-1]["type"] == "RUN_ERROR"
        assert interrupts(await run_agent(user, "1", "refund")) == interrupts(first)
        for user.at in "bca":
            second = await run_agent(user, user.at, resume=answer(first, {"approved": True}))
            assert interrupts(second)[0]["toolCallId"] == second[1]["toolCallId"]
        assert (await run_agent(user, "3", resume=answer(first, False)))[-1]["code"] == "KeyReused"
        assert (await run_agent(user, "4", resume=answer(second, True, "cancelled")))[-1]["result"] == "True False"
        assert await user.turns("state") == [("done",)]

    run(scenario)


def test_a_late_answer_does_not_reach_the_next_question():
    async def handler(ctx, message):
        with suppress(WaitTimeout):
            await ctx.wait_for("approval", timeout=5)
        return await ctx.wait_for("approval")

    async def scenario():
        user = await start(handler)
        first = await run_agent(user, "1", "go")
        await asyncio.sleep(10)
        assert interrupts(await run_agent(user, "2", resume=answer(first, True))) != interrupts(first)
        assert await user.turns("state") == [("waiting",)]

    run(scenario)


def deltas(events):
    return [event["delta"] for event in events if event["type"] == "TEXT_MESSAGE_CONTENT"]


@pytest.mark.parametrize("history", ["agent", "client"])
@pytest.mark.parametrize(("status", "first"), [("cancelled", "Not bought."), ("resolved", "Bought.")])
def test_a_message_that_comes_with_resume_is_answered_once(history, status, first):
    async def scenario():
        shop = Shop()
        user = await start(shop.reply, "abc", history=history)
        resume = answer(await run_agent(user, "1", messages=written("ask")), True, status)
        for user.at in "bca":  # the later runs are reconnects
            events = await run_agent(user, user.at, messages=written("ask", "buy"), resume=resume)
            assert (deltas(events), events[-1]["result"]) == ([first, "Bought."], "Bought.")
        assert await user.turns("text") == [("ask",), ("buy",)]
        assert shop.bought == 1 + (status == "resolved")

    run(scenario)


def test_messages_wait_while_the_turn_that_they_have_passed_asks_again():
    async def scenario():
        user = await start(refund, "ab")
        events = await run_agent(user, "0", messages=written("refund"))
        for user.at, texts in (("b", ["tea"]), ("a", ["tea", "milk"])):
            resume = answer(events, None, "cancelled")
            events = await run_agent(user, user.at, messages=written("refund", *texts), resume=resume)
        assert deltas(events) == ["False False", "You said: tea", "You said: milk"]

    run(scenario)


def test_a_passed_turn_may_take_the_message():
    async def handler(ctx, message):
        await ctx.wait_for("approval")
        return f"Then {(await ctx.next_message())['text']}."

    async def scenario():
        user = await start(handler)
        resume = answer(await run_agent(user, "1", messages=written("coffee")), None, "cancelled")
        assert deltas(await run_agent(user, "2", messages=written("coffee", "tea"), resume=resume)) == ["Then tea."]

    run(scenario)


@pytest.mark.parametrize(
    ("messages", "turns"),
    [
        (written("ask"), 1),
        (written("ask", "yes"), 1),
        (written("ask", " "), 1),
        ([{"id": "new in each run", "role": "user", "content": "ask"}], 1),
        (written("ask", "ask"), 2),
    ],
)
def test_which_last_message_of_a_resume_is_new(messages, turns):
    async def scenario():
        user = await start(Shop().reply)
        resume = answer(await run_agent(user, "1", messages=written("ask")), True)
        assert deltas(await run_agent(user, "2", messages=messages, resume=resume)) == ["Bought."]
        assert len(await user.turns()) == turns

    run(scenario)


def test_an_error_tells_the_client_whether_its_interrupt_is_over():
    async def handler(ctx, message):
        if message["text"] == "go" and await ctx.wait_for("approval"):
            raise ValueError("no")
        return "Hello."

    async def scenario():
        user = await start(handler)
        asked = await run_agent(user, "1", messages=written("go"))

        async def ending(resume):
            events = await run_agent(user, "2", messages=written("go"), resume=resume)
            return [event.get("outcome") or event["code"] for event in events[1:]]

        over = {"type": "cancelled"}
        assert await ending(answer(asked, "unclear")) == ["PayloadInvalid"]
        assert await ending(answer(asked, True)) == [over, "TaskFailed"]
        assert await ending(answer(asked, False)) == [over, "KeyReused"]
        assert await ending([{"interruptId": "reply/expired#1", "status": "cancelled"}]) == [over, "NoSuchTask"]
        events = await run_agent(user, "3", messages=written("go", "hi"), resume=answer(asked, None, "cancelled"))
        assert deltas(events) == [f"*The earlier message has failed: {UNDISCLOSED}*", "Hello."]

    run(scenario)


def test_a_run_without_messages_rejoins_the_thread():
    async def scenario():
        user = await start(refund)
        await user.become_end_user()
        assert (await run_agent(user, "0"))[-1]["outcome"] == {"type": "success"}
        await run_agent(user, "1", "hi")
        asked = await run_agent(user, "2", "refund")
        events = await run_agent(user, "3", threadId="")
        assert [one["content"] for one in events[1]["messages"]] == ["hi", "You said: hi", "refund"]
        assert interrupts(events) == interrupts(asked)

    run(scenario)


def test_a_failed_turn_is_an_error_and_a_stopped_one_is_cancelled():
    async def handler(ctx, message):
        ctx.emit("So")
        await asyncio.sleep(5)
        raise ValueError("no")

    async def scenario():
        user = await start(handler)
        await user.send("hi", "1")
        assert (await run_agent(user, "2", "stop"))[-1]["message"] == UNDISCLOSED
        assert (await run_agent(user, "1", "hi"))[-1]["outcome"] == {"type": "cancelled"}
        assert (await run_agent(user, "3"))[-1]["type"] == "RUN_ERROR"

    run(scenario)


async def send_as_release_0_3_0(chat, run_input, recent):
    """In a mesh with that release, a turn got the key of its run, and its message's key was only noted."""
    last = run_input.messages[-1]
    said = agui_runs._said(last)
    message = await chat.prepare(said.text, files=said.files, history=[])
    _, message_key = await chat.turns_of_message(last.id, said)
    note = agui_runs._alias_note(chat, last)
    utterance = Utterance(message=said, history=[], key=chat.task_key(run_input.run_id), has_id=True, id_note=note)
    follower = await agui_runs.send(chat, utterance, message, may_queue=False)
    chat.call.commands.record_reply(follower.turn.task, message_key, note)
    return follower


@pytest.mark.parametrize("is_keyed_by_run", [False, True])
def test_a_message_is_known_by_its_id_and_by_its_run(is_keyed_by_run, monkeypatch):
    if is_keyed_by_run:
        monkeypatch.setattr(agui_runs, "_send", send_as_release_0_3_0)

    async def scenario():
        shop = Shop()
        user = await start(shop.reply, "abc")
        for user.at, run_id, message_id in (("a", "1", "m"), ("b", "2", "m"), ("c", "1", "other")):
            events = await run_agent(user, run_id, messages=[{"id": message_id, "role": "user", "content": "buy"}])
            assert events[-1]["result"] == "Bought."
            monkeypatch.undo()
        restored = (await run_agent(user, "reload"))[1]["messages"]
        await run_agent(user, "regenerate", messages=restored[:1])
        assert shop.bought == 1

    run(scenario)


@pytest.mark.parametrize(("history", "sends_history"), [("agent", False), ("agent", True), ("client", True)])
def test_a_script_may_give_all_messages_one_id(history, sends_history):
    cart = []

    async def handler(ctx, message):
        cart.append(message["text"])
        ctx.conversation.list("cart").append(message["text"])
        return " ".join(cart)

    async def scenario():
        user = await start(handler, "ab", history=history)
        texts = ["tea", "milk", "tea", "milk", "tea", *["tea"] * sends_history]
        shown = []
        for number, text in enumerate(texts):
            messages = [*shown, {"id": "1", "role": "user", "content": text}]
            for user.at in "ab":  # the second run is a reconnect
                answer = (await run_agent(user, f"{user.at}{number}", messages=messages))[-1]["result"]
                assert answer == " ".join(texts[: number + 1])
                await asyncio.sleep(1)
            if sends_history:
                shown = [*messages, {"id": "2", "role": "assistant", "content": answer}]
        assert cart == texts

    run(scenario)


def test_the_first_message_is_still_known_after_others_with_their_own_ids():
    async def scenario():
        shop = Shop()
        user = await start(shop.reply)
        for run_id, message_id, text in (("1", "m", "buy"), ("2", "n", "hello"), ("3", "m", "buy")):
            await run_agent(user, run_id, messages=[{"id": message_id, "role": "user", "content": text}])
        assert shop.bought == 1

    run(scenario)


def test_a_reload_brings_no_edited_message_back():
    async def scenario():
        user = await start(Shop().reply, history="client")
        await run_agent(user, "1", "pin")
        await run_agent(user, "2", "nothing")
        assert [one["content"] for one in (await run_agent(user, "3"))[1]["messages"]] == ["nothing", "2: nothing"]

    run(scenario)


def test_a_lone_surrogate_does_not_break_the_thread():
    async def scenario():
        user = await start(echo)
        await user.send("a\ud800", "1")
        assert (await run_agent(user, "1"))[-1]["result"] == "You said: a?"
        assert [one["content"] for one in (await run_agent(user, "2"))[1]["messages"]] == ["a?", "You said: a?"]

    run(scenario)


def test_the_missing_extra_is_named(monkeypatch):
    agui._load_runs.cache_clear()
    monkeypatch.delitem(sys.modules, "actonce.server.http.chats.agui_runs", raising=False)
    monkeypatch.setitem(sys.modules, "ag_ui.core", None)

    async def scenario():
        user = await start(echo)
        response = await user.request("POST /ag-ui/reply", {"threadId": "a", "runId": "1", "messages": []})
        assert (response.status, b".[ag-ui]" in response.body) == (501, True)

    run(scenario)
