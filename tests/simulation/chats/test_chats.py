"""The native chat routes: messages, the transcript, and the stream of a turn."""

import asyncio
from dataclasses import dataclass

import pytest
from tests.agents import new_agent
from tests.runtime.harness import run
from tests.simulation.chats.chatting import echo, rambling, refund, start, text_of

from actonce import ConfigError
from actonce.server.http.chats.conversation import UNDISCLOSED

CALL = {"type": "tool_call", "id": "1", "name": "look"}


def test_keys_count_within_their_conversation():
    async def scenario():
        user = await start(echo, "ab")
        assert await user.ask("GET /chats") == {"chats": [{"kind": "reply"}]}
        task = await user.send("hi", "k")
        user.at = "b"
        assert await user.send("hi", "k") == task
        assert await user.send("other", "k", "bob") != task
        assert (await user.request("POST /chat/reply/ada", {"text": "other", "key": "k"})).status == 422
        assert (await user.request("POST /chat/reply/ada", {"text": " "})).status == 400
        assert (await user.request("POST /chat/other/ada", {"text": "hi"})).status == 404
        await user.follow(task)
        assert await user.turns("state", "text", "answer") == [("done", "hi", "You said: hi")]

    run(scenario)


@pytest.mark.parametrize(
    ("emitted", "shown", "resets"),
    [
        ([], "It is 5", 0),
        (["It ", "is"], "It is 5", 0),
        ([{"delta": "It is 5"}, {"text": "It is 5"}, {"progress": 1}, 7], "It is 5", 0),
        ([{"text": "It"}, {"text": "It is"}, {"type": "thought", "text": "private"}], "It is 5", 0),
        ([{"type": "delta", "text": "Hm"}, {"type": "message", "text": "Hm."}, CALL, "It is 5"], "Hm.\n\nIt is 5", 0),
        (["Hm.", CALL], "Hm.\n\nIt is 5", 0),
        (["It is 55"], "It is 5", 1),
        (["Not It is 5"], "It is 5", 1),
        (["Let me see.", "It is 5"], "Let me see.It is 5", 0),
    ],
)
def test_the_stream_ends_with_the_answer(emitted, shown, resets):
    async def handler(ctx, message):
        for event in emitted:
            await asyncio.sleep(0.1)
            ctx.emit(event)
        return "It is 5"

    async def scenario():
        user = await start(handler)
        events = await user.follow(await user.send("hi"))
        assert (text_of(events), events.count({"type": "reset"})) == (shown, resets)
        assert (CALL in events) == (CALL in emitted)
        assert (events[-1]["state"], events[-1]["answer"]) == ("done", "It is 5")

    run(scenario)


def test_a_takeover_resets_the_stream():
    async def scenario():
        user = await start(rambling("one\ntwo", "three\nfour"), "abc")
        task = await user.send("hi")
        await user.follow(task, "delta")
        asyncio.get_running_loop().call_later(1, user.lab.kill, user.avoid_owner(task))
        events = await user.follow(task)
        assert text_of(events[: events.index({"type": "reset"})]) == "one\ntwo"
        assert text_of(events) == "three\nfour"

    run(scenario)


@pytest.mark.parametrize("idle_s", [0, 20])
def test_a_question_outlives_its_owner(idle_s):
    async def scenario():
        user = await start(refund, "abc")
        task = await user.send("refund")
        await user.send("later")
        asked = (await user.follow(task, "approval"))[-1]
        await asyncio.sleep(0.2 + idle_s)
        user.lab.kill(user.avoid_owner(task))
        approval = {"signal": "approval", "key": asked["key"], "question": "Refund 5 euros?"}
        for _ in range(400):  # also while the next owner replays
            assert await user.turns("state", "approvals") == [("waiting", [approval]), ("queued", [])]
            await asyncio.sleep(0.002)
        events = await user.follow(task, "approval")
        assert (text_of(events), events[-1]) == ("Found it.\nRefund 5 euros?", asked)
        for _ in range(2):
            await user.ask("POST /signal", {"task": task, "name": "approval", "value": True, "key": asked["key"]})
            second = (await user.follow(task, "approval"))[-1]
            assert (second["tool"], second["question"]) == ("mail", 'Run mail with {"to": "ada"}?')

    run(scenario)


@pytest.mark.parametrize(("signal", "approvals"), [("payment", True), ("approval", False)])
def test_other_waits_are_not_put_to_the_user(signal, approvals):
    async def handler(ctx, message):
        return await ctx.wait_for(signal)

    async def scenario():
        user = await start(handler, approvals=approvals)
        await user.send("hi")
        await asyncio.sleep(1)
        assert await user.turns("state", "approvals") == [("running", [])]

    run(scenario)


def test_merged_interrupted_and_failed_turns():
    async def handler(ctx, message):
        if message["text"] == "stop":
            raise ValueError("no")
        await asyncio.sleep(50 if message["text"] == "slow" else 1)
        return "+".join(one["text"] for one in [message, *await ctx.take_messages()])

    async def scenario():
        user = await start(handler)
        first = await user.send("a")
        assert text_of(await user.follow(await user.send("b"))) == "a+b"
        await user.send("slow")
        assert (await user.follow(await user.send("stop")))[-1]["state"] == "failed"
        assert await user.turns("text", "state", "answer", "error", "merged_into") == [
            ("a", "done", "a+b", None, None),
            ("b", "done", None, None, first),
            ("slow", "stopped", None, None, None),
            ("stop", "failed", None, UNDISCLOSED, None),
        ]

    run(scenario)


def test_pages_reach_into_the_archive_until_an_erasure():
    async def scenario():
        user = await start(echo)
        texts = ["large " * 5_000, *map(str, range(11))]
        for text in texts:
            await asyncio.sleep(1)
            await user.follow(await user.send(text))
        assert not user.lab.engine("a").ledger.archive.is_empty
        page = await user.ask("GET /chat/reply/ada?limit=7")
        earlier = await user.ask(f"GET /chat/reply/ada?cursor={page['earlier']}")
        assert [turn["text"] for turn in earlier["turns"] + page["turns"]] == texts
        assert earlier["earlier"] is None
        await user.ask("POST /erasures/reply/ada", {})
        assert await user.turns() == []

    run(scenario)


@dataclass
class Said:
    words: str


async def typed(ctx, said: Said) -> Said:
    ctx.emit({"token": "A"})
    ctx.emit({"ask": "Sure?"})
    await ctx.wait_for("go")
    return Said(said.words.upper())


def test_functions_map_payloads_results_and_events():
    async def scenario():
        user = await start(
            typed,
            payload=lambda conversation, text: Said(f"{conversation}:{text}"),
            text=lambda said: said.words,
            answer=lambda said: said.words,
            event=lambda event: event.get("token") or {"type": "approval", "signal": "go", "question": event["ask"]},
        )
        task = await user.send("hi")
        events = await user.follow(task, "approval")
        assert (text_of(events), events[-1]["question"]) == ("A", "Sure?")
        await user.ask("POST /signal", {"task": task, "name": "go", "value": True})
        await user.follow(task)
        assert await user.turns("text", "answer") == [("ada:hi", "ADA:HI")]

    run(scenario)


def test_end_users_do_not_see_the_rest_of_a_payload():
    async def scenario():
        user = await start(rambling("a"), payload=lambda conversation, text: {"prompt": "private"})
        await user.send("hi")
        assert await user.turns("text") == [('{"prompt": "private"}',)]
        await user.become_end_user()
        assert await user.turns("text") == [(None,)]

    run(scenario)


@pytest.mark.parametrize("caller", ["secret", "submit", "chat", "conversation"])
@pytest.mark.parametrize("options", [{}, {"show_errors": True}], ids=str)
def test_only_a_backend_reads_errors_and_only_if_the_chat_shows_them(options, caller):
    async def pay(ctx, message):
        raise ValueError("card declined")

    def refuse(conversation, text):
        raise ValueError("card declined")

    async def started(**more):
        user = await start(pay, **options, **more)
        if caller == "conversation":
            await user.become_end_user()
        elif caller != "secret":
            scopes = [caller, "read"] if caller == "submit" else [caller]
            user.token = (await user.ask("POST /tokens", {"scopes": scopes}))["token"]
        return user

    async def scenario():
        user = await started()
        message = {"id": "1", "role": "user", "content": "pay", "parts": [{"type": "text", "text": "pay"}]}
        completion = {"model": "reply", "user": "ada", "messages": [message]}
        answers = [
            (await user.request("POST /v1/chat/completions", completion)).body,
            await user.follow(await user.send("pay")),
            await user.turns("error"),
        ]
        for line, body in (
            ("POST /v1/chat/completions", completion | {"stream": True}),
            ("POST /ag-ui/reply", {"threadId": "ada", "runId": "1", "messages": [message]}),
            ("POST /ai-sdk/reply", {"id": "ada", "messages": [message]}),
        ):
            answers.append([part async for part in (await user.request(line, body)).stream])
        user = await started(payload=refuse)
        answers.append((await user.request("POST /chat/reply/ada", {"text": "pay"})).body)
        is_shown = bool(options) and caller in ("secret", "submit")
        for answer in map(str, answers):
            assert ("card declined" in answer, UNDISCLOSED in answer) == (is_shown, not is_shown), answer

    run(scenario)


def test_functions_that_raise(caplog):
    def broken(*values):
        raise SystemExit("oops")

    async def scenario():
        user = await start(echo, payload=broken)
        refusal = await user.request("POST /chat/reply/ada", {"text": "hi"})
        assert (refusal.status, b"oops" in refusal.body) == (400, False)
        user = await start(rambling("a\nb"), event=broken)
        assert text_of(await user.follow(await user.send("hi"))) == "a\nb"
        user = await start(echo, answer=broken)
        end = (await user.follow(await user.send("hi")))[-1]
        assert (end["state"], end["error"]) == ("failed", UNDISCLOSED)
        assert "the answer function of 'reply' raised SystemExit: oops" in caplog.text
        assert await user.turns("text", "error") == [("hi", end["error"])]

    run(scenario)


@pytest.mark.parametrize("options", [{"payload": lambda text: text}, {"answer": echo}, {"key_header": "a b"}])
def test_bad_options_are_refused(options):
    with pytest.raises(ConfigError):
        new_agent("shop").chat("reply", **options)


def test_a_chat_needs_a_handler():
    agent = new_agent("shop")
    agent.chat("reply")
    with pytest.raises(ConfigError, match="needs a handler"):
        agent.check()
