"""The messages of a chat in the format of Vercel's AI SDK, and how a second tab follows them."""

import asyncio
import json
from contextlib import aclosing
from datetime import timedelta

import pytest
from tests.runtime.harness import run
from tests.simulation.chats.chatting import Shop, start
from tests.simulation.chats.ui_pages import Page, assert_reopens, reopen, screen, without_metadata

from actonce.features.chats.passages import NOTE_BYTES_MAX, passage_notes
from actonce.features.waits.questions import Sent, read_notes
from actonce.server.http.chats.ai_sdk_chunks import FAILED_NOTICE
from actonce.server.http.chats.ai_sdk_parts import ENDED_AFTER_ACTION
from actonce.server.http.chats.conversation import UNDISCLOSED

PHOTO = "data:image/png;base64," + "QUJD" * 10_000
LATER = timedelta(seconds=60)
either_history = pytest.mark.parametrize("history", ["agent", "client"])


class Store(Shop):
    async def reply(self, ctx, message):
        text = message["text"]
        if text == "look":
            await ctx.step("search", self.search, ctx)
            ctx.emit("Found tea.")
            ctx.emit({"type": "approval", "id": "c2", "name": "buy", "arguments": {"item": "tea"}})
            if not await ctx.wait_for("approval"):
                return "Not bought."
            await ctx.effect("buy", self.buy)
            ctx.emit({"type": "tool_result", "id": "c2", "result": {"order": 7}})
            await asyncio.sleep(5)
            ctx.emit("Bought.")
            return "Bought."
        if text == "remind":
            await ctx.schedule("once", "reply", {"chat": "ada", "text": "ring"}, at=await ctx.now() + LATER)
        if text == "see":
            return "A photo."
        if text == "name":
            ctx.emit("Who are you?")
            return f"Hello, {(await ctx.next_message())['text']}."
        if text == "mute":
            ctx.emit("Only streamed.")
            return None
        if text == "ramble":
            ctx.emit("Well,")
            await asyncio.sleep(500)
        if text == "break":
            await ctx.effect("buy", self.buy)
            raise ValueError("a secret")
        return await super().reply(ctx, {"text": text})

    async def search(self, ctx):
        ctx.emit("Let me look.")
        ctx.emit({"type": "tool_call", "id": "c1", "name": "search", "arguments": {"for": "tea"}})
        await asyncio.sleep(1)
        ctx.emit({"type": "tool_result", "id": "c1", "result": ["tea"]})


async def restart_all(user):
    await asyncio.sleep(10)
    for name in user.lab.names:
        user.lab.restart(name)
    await asyncio.sleep(30)


@either_history
def test_a_chat_reopens_as_its_page_had_it_anywhere_and_after_a_restart(history):
    async def scenario():
        store = Store()
        user = await start(store.reply, "abc", history=history)
        await user.become_end_user()
        page = Page(user)
        assert (await page.load())["messages"] == []
        await page.say("see", PHOTO)
        for text in ("mute", "name", "Ada", "look"):
            await page.say(text)
        await page.click(False, reason="too dear")
        await page.say("look")
        await page.click(True)
        await page.say("look")
        await assert_reopens(page)
        await restart_all(user)
        for user.at in "abc":
            await assert_reopens(page)
        reloaded = await reopen(user)
        await reloaded.resume()
        assert without_metadata(reloaded.messages) == without_metadata(page.messages)
        await reloaded.click(True)
        await reloaded.say("thanks")
        await assert_reopens(reloaded)
        assert screen(reloaded.messages)[-3].endswith("output-available | Bought.")
        assert store.bought == 2

    run(scenario)


def test_a_reload_during_an_answer_keeps_what_came_before_its_approval():
    async def scenario():
        user = await start(Store().reply, "ab")
        page = Page(user)
        await page.say("look")
        clicking = asyncio.create_task(page.click(True))
        await asyncio.sleep(2)
        user.at = "b"
        reloaded = Page(user)
        assert (await reloaded.load())["running"]
        assert screen(reloaded.messages)[-1].endswith("approval-responded")
        await reloaded.resume()
        await clicking
        assert screen(reloaded.messages) == screen(page.messages)

    run(scenario)


@either_history
def test_a_typed_reply_is_a_message_between_two_answers(history):
    async def scenario():
        store = Store()
        user = await start(store.reply, history=history)
        page = Page(user)
        await page.say("look")
        await page.say("Yes!")
        reloaded = await reopen(user)
        await reloaded.resume()
        assert [one["id"] for one in reloaded.messages] == [one["id"] for one in page.messages]
        assert screen(reloaded.messages)[2:] == ["Yes!", "Bought."]
        assert reloaded.messages[1]["parts"][-2]["approval"]["approved"] is True
        await reloaded.say("one")
        assert store.bought == 1
        if history == "agent":
            with pytest.raises(AssertionError, match="cannot forget"):
                await reloaded.edit(4, "two")

    run(scenario)


def test_edits_and_regenerations_replace_what_the_page_has_dropped():
    async def scenario():
        user = await start(Store().reply, history="client")
        page, other = Page(user), Page(user)
        for text in "abcd":
            await page.say(text)
        for index, text in ((-1, None), (4, "x"), (-1, None), (4, "c"), (2, "y")):
            await other.load()
            await (page.regenerate(index) if text is None else page.edit(index, text))
            await assert_reopens(page)
            await other.load()
            assert without_metadata(other.messages) == page.messages
        await page.say("z")
        assert screen(page.messages)[::2] == ["a", "y", "z"]
        assert await read_in_pages(page, 1) == page.messages

    run(scenario)


async def read_in_pages(page, limit):
    messages = []
    cursor = ""
    while cursor is not None:
        found = await page.read(f"limit={limit}&cursor={cursor}")
        messages[:0] = found["messages"]
        cursor = found["earlier"]
    return without_metadata(messages)


def test_a_page_may_end_between_a_question_and_its_answer():
    async def scenario():
        user = await start(Store().reply)
        page = Page(user)
        for text in ("a", "name", "Ada", "b"):
            await page.say(text)
        for limit in (1, 2, 3):
            assert await read_in_pages(page, limit) == page.messages

    run(scenario)


@either_history
def test_a_turn_of_another_protocol_is_not_bought_again_by_regenerating(history):
    async def scenario():
        store = Store()
        user = await start(store.reply, history=history)
        await user.follow(await user.send("buy"))
        page = await reopen(user)
        await page.regenerate()
        assert store.bought == 1

    run(scenario)


def test_a_failed_turn_shows_its_error_once_and_says_that_it_has_acted():
    async def scenario():
        user = await start(Store().reply)
        page = Page(user)
        await page.say("break")
        assert (page.error, screen(page.messages)[-1]) == (UNDISCLOSED, ENDED_AFTER_ACTION)
        reloaded = await reopen(user)
        assert reloaded.messages[-1]["metadata"]["error"] == UNDISCLOSED
        await reloaded.resume()
        assert (reloaded.error, without_metadata(reloaded.messages)) == (None, page.messages)

    run(scenario)


def test_a_page_that_resumes_after_the_failure_is_told_of_it():
    async def fails(ctx, message):
        ctx.emit("It is")
        raise ValueError("no model")

    async def scenario():
        user = await start(fails)
        await user.follow(await user.send("hi"))
        page = await reopen(user)
        await page.resume()
        assert (page.error, page.messages[-1]["parts"][-1]["text"]) == (None, FAILED_NOTICE)

    run(scenario)


def test_a_stopped_answer_keeps_its_text():
    async def scenario():
        user = await start(Store().reply, "ab")
        page = Page(user)
        saying = asyncio.create_task(page.say("ramble"))
        await asyncio.sleep(2)
        await user.ask("POST /ai-sdk/reply/ada/stop", {})
        await saying
        await assert_reopens(page)
        assert screen(page.messages) == ["ramble", "Well,"]
        assert (await page.read())["messages"][-1]["metadata"]["stopped"]

    run(scenario)


@pytest.mark.parametrize("first", [True, False])
def test_the_first_answer_stands_and_the_other_tab_sees_how_the_turn_went_on(first):
    async def scenario():
        store = Store()
        user = await start(store.reply)
        page = Page(user)
        await page.say("look")
        other = await reopen(user)
        await page.click(first)
        await other.click(not first)
        assert screen(other.messages) == screen(page.messages)
        assert store.bought == first

    run(scenario)


def test_a_message_typed_past_an_approval_gets_buttons_of_its_own():
    async def scenario():
        store = Store()
        page = Page(await start(store.reply))
        for text in ("look", "why?", "really?"):
            await page.say(text)
        parts = (part for message in page.messages for part in message["parts"])
        assert len({part["approval"]["id"] for part in parts if "approval" in part}) == 3
        await page.click(True)
        assert screen(page.messages)[-1].endswith("output-available | Bought.")
        assert store.bought == 1

    run(scenario)


async def follow_changes(page, received):
    response = await page.user.request("GET /chat-reminders/reply/ada?changes=true")
    async with aclosing(response.stream) as parts:
        async for part in parts:
            if part.startswith(b"data: ") and json.loads(part[6:])["version"] != page.version:
                received.append(await page.load())


def test_a_second_tab_hears_of_each_change_and_gets_a_photo_once():
    async def scenario():
        user = await start(Store().reply, "ab", history="client")
        page, other = Page(user), Page(user.operator())
        other.user.at = "b"
        received = []
        following = asyncio.create_task(follow_changes(other, received))

        async def assert_agree(expected):
            await asyncio.sleep(2)
            assert without_metadata(other.messages) == without_metadata(expected)

        await page.say("see", PHOTO)
        await page.say("look", PHOTO)
        await assert_agree(page.messages)
        await page.click(True)
        await page.say("remind")
        await assert_agree(page.messages)
        await asyncio.sleep(100)
        assert other.messages[-1]["metadata"]["reminder"]
        assert screen(other.messages)[6:] == ["2: ring"]
        assert json.dumps(received).count(PHOTO) == 2
        await user.ask("POST /erasures/reply/ada", {})
        await asyncio.sleep(10)
        await assert_agree([])
        following.cancel()

    run(scenario)


def test_only_tools_and_text_that_is_not_the_answer_are_stored_and_within_a_limit():
    async def handler(ctx, message):
        for number in range(int(message["text"])):
            ctx.emit({"type": "tool_call", "id": str(number), "name": "read", "arguments": "€" * 20_000})
        ctx.emit("The answer.")
        return {"text": "The answer."}

    async def scenario():
        user = await start(handler)
        for tools, shown in ((0, 0), (1, 1), (300, 100)):
            task = await user.send(str(tools))
            await user.follow(task)
            notes = passage_notes(user.lab.engine("a").ledger.view_of(task).steps_of(task)).values()
            assert len(notes) == bool(tools)
            assert all(len(note) <= NOTE_BYTES_MAX and b"The answer." not in note for note in notes)
            expected = " | ".join([*["input-available"] * shown, "The answer."])
            assert screen((await reopen(user)).messages)[-1] == expected

    run(scenario)


def test_a_burst_that_one_turn_takes_has_one_answer_after_its_last_message():
    async def handler(ctx, message):
        taken = await ctx.take_messages(quiet=2)
        return " ".join(one["text"] for one in (message, *taken))

    async def scenario():
        user = await start(handler)
        for text in "abc":
            await user.send(text)
        page = await reopen(user)
        await page.resume()
        assert screen(page.messages) == ["a", "b", "c", "a b c"]
        await assert_reopens(page)
        assert await read_in_pages(page, 1) == without_metadata(page.messages)

    run(scenario)


@pytest.mark.soak
def test_a_chat_of_a_thousand_turns_reopens_whole_and_a_change_sends_only_its_end():
    async def scenario():
        user = await start(Store().reply, "ab", history="client")
        page = Page(user)
        for number in range(1_000):
            await page.say(str(number))
        await restart_all(user)
        assert await read_in_pages(page, 100) == page.messages
        other = await reopen(user)
        await page.say("one more")
        assert screen((await other.load())["messages"]) == ["one more", "1001: one more"]

    run(scenario)


@pytest.mark.parametrize("query", ["since=x", "since=!.a.b.c", "cursor=x"])
def test_a_malformed_place_is_refused(query):
    async def scenario():
        user = await start(Store().reply)
        assert (await user.request(f"GET /ai-sdk/reply/ada/messages?{query}")).status == 400

    run(scenario)


def test_the_id_of_a_new_message_is_stored_in_the_same_update_as_its_turn():
    async def scenario():
        user = await start(Shop().reply, "abc")
        peer = user.lab.engine("b").ledger
        ids = []

        def look(update, clients):
            tasks = [task for task, state in peer.state.tasks.items() if state.turn is not None]
            ids.extend([sent.id for _, sent in read_notes(peer.state, task, Sent)] for task in tasks)

        peer.integrated.subscribe(look)
        await Page(user).say("hi", name="first")
        assert ids
        assert all(found == ["first"] for found in ids)

    run(scenario)
