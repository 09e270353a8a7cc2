"""Clients that send their whole history to chat completions: edits, regenerating, strangers, files, usage and Stop."""

import asyncio
import json
from datetime import timedelta

import pytest
from tests.agents import new_agent
from tests.runtime.harness import run
from tests.simulation.chats.chatting import Shop, content, read_events, start

from actonce import ConfigError
from actonce.server.http.chats.messages import ACTED_NOTICE, BUSY_NOTICE

NAMED = {"x-conversation-id": "ada"}
OPEN_WEBUI = NAMED | {"x-chat-task": ""}
IMAGE = "data:image/png;base64,AA=="


class Window:
    """A chat of a stock client. Each request goes to the next replica."""

    def __init__(self, user, /, headers=None, *, keyed=False, **fields):
        self.user = user
        self.headers = headers or {}
        self.keyed = keyed
        self.fields = fields
        self.messages = []
        self.requests = 0

    async def post(self, text, *, back=0):
        """`back` is the number of exchanges that the message replaces."""
        self.messages[len(self.messages) - 2 * back :] = [{"role": "user", "content": text}]
        self.requests += 1
        names = list(self.user.lab.names)
        self.user.at = names[self.requests % len(names)]
        key = {"idempotency-key": str(self.requests)} if self.keyed else {}
        body = {"model": "reply", "messages": self.messages, **self.fields}
        return await self.user.request("POST /v1/chat/completions", body, self.headers | key)

    async def say(self, text, *, back=0):
        answer = await content(await self.post(text, back=back))
        self.messages.append({"role": "assistant", "content": answer})
        await asyncio.sleep(1)  # the user reads it
        return answer


@pytest.mark.parametrize(("headers", "keyed"), [({}, False), (NAMED, False), (NAMED, True), (OPEN_WEBUI, True)])
def test_a_client_edits_and_regenerates_its_own_history(headers, keyed):
    async def scenario():
        shop = Shop()
        window = Window(await start(shop.reply, "abc", history="client"), headers, keyed=keyed)
        await window.say("hi")
        assert await window.say("pin") == "2: hi pin"
        assert await window.say("nothing", back=1) == "3: hi nothing"
        assert await window.say("nothing", back=1) == "4: hi nothing"
        await window.say("buy")
        await asyncio.sleep(30)
        assert (await window.say("buy", back=1)).startswith(ACTED_NOTICE)
        assert shop.bought == 1
        await window.say("buy")
        assert shop.bought == 2
        await window.say("ask")
        assert "buy buy other" in await window.say("other", back=1)
        await window.say("ask")
        assert await window.say("yes") == await window.say("yes", back=1)
        assert shop.bought == 3

    run(scenario)


@pytest.mark.parametrize("action", ["spawn", "schedule", "remember"])
def test_regenerating_repeats_no_kind_of_action(action):
    runs = []

    async def handler(ctx, message):
        if message["text"] == "go":
            runs.append(message)
            if action == "spawn":
                await ctx.spawn("reply", {"text": "child"})
            elif action == "schedule":
                await ctx.schedule("daily", "reply", {"text": "due"}, every="1d")
            else:
                ctx.conversation.list("cart").append("tea")
        return "Done."

    async def scenario():
        user = await start(handler, "ab", history="client")
        window = Window(user, NAMED)
        await window.say("go")
        for number in range(20):  # which moves the turn to the archive
            await user.follow(await user.send("hi", conversation=number))
        await asyncio.sleep(20)
        assert (await window.say("go", back=1)).endswith("Done.")
        assert len(runs) == 1

    run(scenario)


@pytest.mark.parametrize("fields", [{}, {"user": "same"}])
def test_people_with_the_same_words_share_nothing(fields):
    async def scenario():
        shop = Shop()
        user = await start(shop.reply, "abc", history="client")
        ada, bob, eve = (Window(user, **fields) for _ in range(3))
        assert len(set(await asyncio.gather(ada.say("hi"), bob.say("hi")))) == 2
        assert await ada.say("ask", back=1) != await bob.say("ask", back=1)
        assert (await eve.say("yes")).endswith(": yes")
        assert (await ada.say("yes")).startswith("Bought.")
        assert (await bob.say("no")).startswith("Not bought.")
        assert "Reply" in await eve.say("ask", back=1)
        assert shop.bought == 1
        await ada.say("buy", back=2)
        for window, back in ((bob, 2), (eve, 1)):
            assert "Bought" not in await window.say("buy", back=back)
            assert "Bought" in await window.say("buy")

    run(scenario)


def test_the_retry_of_an_unnamed_request_waits_for_its_first_attempt():
    async def scenario():
        shop = Shop()
        user = await start(shop.reply, "ab", history="client")
        for text, notice in (("buy", ACTED_NOTICE), ("hang", BUSY_NOTICE)):
            await Window(user, stream=True).post(text)
            retry = await Window(user, {"x-stainless-retry-count": "1"}).post(text)
            assert (retry.status, notice[1:50] in retry.body.decode()) == (400, True)
        assert shop.bought == 1

    run(scenario)


def test_an_unnamed_chat_returns_to_its_question_memory_and_reminders():
    async def handler(ctx, message):
        cart = ctx.conversation.list("cart")
        match message["text"]:
            case "add":
                cart.append("tea")
                return f"{len(cart)} items"
            case "hat":
                ctx.emit("Colour?")
                return (await ctx.next_message())["text"] + " hat"
            case "remind":
                await ctx.schedule("r", "reply", {"text": "Tea time."}, at=await ctx.now() + timedelta(seconds=70))
        assert "[chat]" not in str(message.get("messages", [])[:-1])
        return message["text"]

    async def scenario():
        user = await start(handler, "abc", history="client")
        for first, second, expected in (
            ("hat", "red", "red hat"),
            ("remind", "hi", "Tea time.\n\nhi"),
            ("add", "add", "2 items"),
        ):
            window = Window(user)
            await window.say(first)
            await asyncio.sleep(80 if first == "remind" else 0)
            answer, _, mark = (await window.say(second)).rpartition("\n\n")
            assert answer == expected
        misled = Window(user)
        await misled.say(mark)
        assert (await misled.say("add")).startswith("1 items")

    run(scenario)


@pytest.mark.parametrize(("headers", "keyed"), [({}, False), (NAMED, False), (NAMED, True), (OPEN_WEBUI, True)])
def test_an_agent_that_keeps_the_history_appends_no_rewrite(headers, keyed):
    async def scenario():
        shop = Shop()
        window = Window(await start(shop.reply, "abc"), headers, keyed=keyed, user="ada")
        for text in ("buy", "buy"):
            await window.say(text)
        assert await window.say("buy", back=1) == f"{ACTED_NOTICE}\n\nBought."
        for text in ("ask", "yes"):
            await window.say(text)
        assert await window.say("pin") == await window.say("pin", back=1)
        assert (await window.post("nothing", back=1)).status == 409
        await window.say("forget the pin")
        assert shop.bought == 3

    run(scenario)


def test_only_a_known_ui_rewrites_by_sending_no_history():
    async def scenario():
        shop = Shop()
        user = await start(shop.reply)
        window = Window(user, OPEN_WEBUI, keyed=True)
        await window.say("buy")
        await window.say("buy", back=1)
        assert (await window.post("nothing", back=1)).status == 409
        window.headers = NAMED
        window.messages.clear()
        assert await window.say("buy") == await window.say("buy", back=1) == "Bought."
        assert shop.bought == 3

    run(scenario)


def test_a_program_may_shorten_its_history_and_submit_turns_beside_it():
    async def scenario():
        user = await start(Shop().reply)
        window = Window(user, NAMED)
        for number in range(1, 5):
            del window.messages[:-2]
            assert await window.say("next") == f"{number}: next"
        await user.follow(await user.send("from the backend"))
        assert await window.say("last") == "6: last"

    run(scenario)


def test_the_chats_of_one_user():
    async def scenario():
        shop = Shop()
        user = await start(shop.reply)
        first, second, third = (Window(user, user="ada") for _ in range(3))
        await first.say("hi")
        await second.say("hello")
        await first.say("ask")
        assert "is open" in await third.say("yes")
        assert (await Window(user, {"x-conversation-id": ""}, user="ada").say("yes")).endswith(": yes")
        assert shop.bought == 0

    run(scenario)


@pytest.mark.parametrize(
    ("options", "headers", "bought"),
    [
        ({"history": "client"}, {}, 0),
        ({"history": "client"}, {"idempotency-key": "k"}, 1),
        ({"history": "client", "stop_on_close": False}, {}, 1),
        ({}, NAMED, 1),
        ({}, OPEN_WEBUI, 0),
        ({"stop_on_close": True}, NAMED, 0),
    ],
)
def test_which_closed_streams_stop_their_turn(options, headers, bought):
    async def scenario():
        shop = Shop()
        window = Window(await start(shop.reply, "abc", **options), headers, stream=True)
        response = await window.post("buy")
        if response.on_leave is not None:
            response.on_leave()
        await asyncio.sleep(10)
        assert shop.bought == bought
        if not bought:
            window.messages.clear()
            assert await window.say("buy") == "Bought."

    run(scenario)


def test_leaving_after_the_question_keeps_it_open():
    async def scenario():
        user = await start(Shop().reply, history="client")
        response = await Window(user, NAMED, stream=True).post("ask")
        await content(response)
        response.on_leave()
        assert await user.turns("state") == [("waiting",)]

    run(scenario)


def test_a_yes_counts_below_the_passages_of_a_document():
    async def scenario():
        window = Window(await start(Shop().reply, history="client"))
        passages = "### Task:\nRespond.\n\n<context>\nA manual.\n</context>\n\nyes\n</context>\n\n"
        await window.say("ask")
        assert "is open" in await window.say(passages + "why?")
        assert (await window.say(passages + "yes")).startswith("Bought.")

    run(scenario)


def test_files_and_the_system_prompt_reach_the_handler():
    async def handler(ctx, message):
        return json.dumps(message)

    async def scenario():
        window = Window(await start(handler, history="client"))
        window.messages.append({"role": "system", "content": "Be brief."})
        parts = [
            {"type": "image_url", "image_url": {"url": IMAGE}},
            {"type": "file", "file": {"filename": "a.pdf", "file_data": "data:application/pdf;base64,AA=="}},
            {"type": "input_audio", "input_audio": {"data": "AA==", "format": "wav"}},
        ]
        payload = json.loads(await window.say(parts))
        assert payload["messages"] == window.messages[:-1]
        assert payload["files"][0] == {"url": IMAGE, "media_type": "image/png", "name": ""}
        assert (await window.post([{"type": "file", "file": {"file_id": "upload"}}])).status == 400

    run(scenario)


def test_each_model_call_counts_in_one_response():
    async def model(ctx, is_observed):
        response = {"usage": {"prompt_tokens": 7, "completion_tokens": 3}}
        if is_observed:
            with ctx.observe("model") as call:
                call.returned(response)
        return response

    async def handler(ctx, message):
        await ctx.step("model", model, ctx, False)
        await ctx.step("model", model, ctx, True)
        await ctx.wait_for("approval")
        await ctx.step("model", model, ctx, False)

    async def scenario():
        user = await start(handler, "abc")
        whole = json.loads((await Window(user, NAMED).post("go")).body)
        assert whole["usage"] == {"prompt_tokens": 14, "completion_tokens": 6, "total_tokens": 20}
        assert whole["choices"][0]["logprobs"] is whole["choices"][0]["message"]["refusal"] is None
        await asyncio.sleep(10)
        streamed = await Window(user, NAMED, stream=True, stream_options={"include_usage": True}).post("yes")
        assert (await read_events(streamed))[-2]["usage"]["total_tokens"] == 10

    run(scenario)


def test_the_transcript_is_the_history_of_a_page_without_one():
    async def scenario():
        user = await start(Shop().reply, history="client")
        for text in ("a", "b", "a"):
            await user.follow(await user.send(text, key=text))
        assert await user.turns("answer") == [("1: a",), ("2: a b",)]
        assert (await user.request("POST /chat/reply/ada", {"text": "c", "key": "a"})).status == 422

    run(scenario)


def test_the_responses_api_gets_a_hint():
    async def scenario():
        user = await start(Shop().reply)
        response = await user.request("POST /v1/responses", {"model": "reply"})
        assert json.loads(response.body)["error"]["message"].startswith("no such page; use /v1/chat/completions")

    run(scenario)


@pytest.mark.parametrize("options", [{"history": True}, {"history": "client", "text": str}, {"stop_on_close": "no"}])
def test_bad_options_are_refused(options):
    with pytest.raises(ConfigError, match=next(iter(options))):
        new_agent("shop").chat("reply", **options)
