"""OpenAI's chat completions: keys, retries, approvals in plain text, takeovers and errors."""

import asyncio
import json

import pytest
from tests.runtime.harness import run
from tests.simulation.chats.chatting import SECRET, content, echo, rambling, read_events, refund, start

from actonce.server.http.api import HttpApi
from actonce.server.http.chats.messages import RESTART_NOTICE
from actonce_transports import HttpRequest

PATH = "POST /v1/chat/completions"
RETRY = {"x-stainless-retry-count": "1"}


async def post(user, text, *, key="", seen=None, headers=None, fields=None, stream=False):
    history = [] if seen is None else [{"role": "assistant", "content": seen}]
    body = {
        "model": "reply",
        "user": "ada",
        "messages": [*history, {"role": "user", "content": text}],
        "stream": stream,
    }
    return await user.request(PATH, body | (fields or {}), {"idempotency-key": key, **(headers or {})})


async def say(user, text, **options):
    return await content(await post(user, text, **options))


@pytest.mark.parametrize("stream", [False, True])
def test_a_repeated_yes_is_no_turn_and_answers_no_other_question(stream):
    async def scenario():
        user = await start(refund, "abc")
        first = await say(user, "refund", key="1", stream=stream)
        assert first.startswith('Found it.\nRefund 5 euros?\n\nReply "yes" or "no".')
        for unclear in ("yes, but only 3", "yes?", "not yes"):
            assert "is open.\n\nRefund 5 euros?" in await say(user, unclear, stream=stream)
        for user.at in "bca":
            assert (await say(user, "Yes!", key="2", stream=stream)).startswith("Run mail with")
        assert (await post(user, "no", key="2")).status == 422
        assert await say(user, "no", key="3", stream=stream) == "True False"
        await asyncio.sleep(5)
        assert await say(user, "yes", key="2") == await say(user, "refund", key="1") == "True False"
        assert await say(user, "yes", key="4") == "You said: yes"
        assert await user.turns("text") == [("refund",), ("yes",)]

    run(scenario)


def test_simultaneous_replies_answer_one_question():
    async def scenario():
        user = await start(refund, "abc")
        await say(user, "refund")
        replies = []
        for user.at in "aabc":
            replies.append(asyncio.create_task(say(user, "yes", key=user.at)))
            await asyncio.sleep(0)
        assert all(text.startswith("Run mail") for text in await asyncio.gather(*replies))
        assert await user.turns("state") == [("waiting",)]

    run(scenario)


def test_a_reply_counts_only_for_the_question_in_its_history():
    async def scenario():
        user = await start(refund)
        first = await say(user, "refund")
        assert "is open" in await say(user, "yes", seen="Do you like tea?")
        second = await say(user, "yes", seen=first)
        assert await say(user, "yes", seen=first) == second
        assert await say(user, "stop", seen=second) == "You said: stop"
        assert (await post(user, "yes", seen=second)).status == 409

    run(scenario)


async def restart_when_dormant(user):
    """Other conversations cause the compaction that moves the waiting turn to the archive."""
    await asyncio.sleep(10)
    for number in range(20):
        await user.follow(await user.send("hi", conversation=number))
    await asyncio.sleep(10)
    user.lab.restart("a")
    assert not user.lab.engine("a").turns.resident_turns("reply/ada")


def test_a_sleeping_turn_is_approved_after_a_restart():
    async def scenario():
        user = await start(refund)
        first = await say(user, "refund", key="1")
        await restart_when_dormant(user)
        assert await say(user, "refund", key="1") == first
        assert (await say(user, "yes")).startswith("Run mail")
        assert await say(user, "yes", stream=True) == "True True"

    run(scenario)


def test_a_dormant_turn_gets_the_next_message():
    async def handler(ctx, message):
        ctx.emit("Colour?")
        return (await ctx.next_message())["text"] if message["chat"] == "ada" else "none"

    async def scenario():
        user = await start(handler)
        await say(user, "hat")
        await restart_when_dormant(user)
        assert await user.turns("state", "answer") == [("waiting", "Colour?")]
        assert await say(user, "red") == "red"

    run(scenario)


def test_parallel_approvals_are_asked_one_by_one():
    async def handler(ctx, message):
        for name in "ab":
            ctx.emit({"type": "approval", "signal": name, "name": name})
        return await asyncio.gather(ctx.wait_for("a"), ctx.wait_for("b"))

    async def scenario():
        user = await start(handler)
        text = await say(user, "go")
        for _ in range(2):
            text = await say(user, "yes" if text.startswith("Run b?") else "no")
        assert text == "[false, true]"

    run(scenario)


def test_a_turn_may_ask_for_the_next_message():
    async def handler(ctx, message):
        answers = []
        for question in ("Colour?", "Size?"):
            ctx.emit(question)
            answers.append((await ctx.next_message())["text"])
        return " ".join(answers)

    async def scenario():
        user = await start(handler, "ab")
        assert [await say(user, text, stream=True) for text in ("hat", "red", "M")] == ["Colour?", "Size?", "red M"]

    run(scenario)


def test_automatic_retries_without_a_key():
    async def scenario():
        user = await start(refund, "ab")
        for _ in range(2):  # as for "regenerate"
            await say(user, "hi", seen="Hello")
        user.at = "b"
        assert await say(user, "hi", seen="Hello", headers=RETRY) == "You said: hi"
        await say(user, "first attempt lost", headers=RETRY)
        unclear = await post(user, "first attempt lost", headers=RETRY)
        assert (unclear.status, unclear.headers["x-should-retry"]) == (409, "false")
        for text in ("refund", "yes"):
            assert await say(user, text) == await say(user, text, headers=RETRY)
        assert await user.turns("state") == [("done",)] * 3 + [("waiting",)]

    run(scenario)


@pytest.mark.parametrize(
    ("rerun", "stream", "expected"),
    [
        ("a\nb\nc", True, "a\nb\nc"),
        ("a\nx\ny", True, f"a\nb{RESTART_NOTICE}a\nx\ny"),
        ("a", True, f"a\nb{RESTART_NOTICE}a"),
        ("x", False, "x"),
    ],
)
def test_a_takeover_never_splices_in_silence(rerun, stream, expected):
    async def scenario():
        user = await start(rambling("a\nb", rerun), "abc")
        task = await user.send("hi", "k")
        await user.follow(task, "delta")
        asyncio.get_running_loop().call_later(1, user.lab.kill, user.avoid_owner(task))
        assert await say(user, "hi", key="k", stream=stream) == expected

    run(scenario)


def test_where_the_conversation_comes_from():
    async def handler(ctx, message):
        return message["chat"]

    async def scenario():
        user = await start(handler, conversation_header="X-Room")
        nobody = {"user": None}
        assert await say(user, "hi", headers={"x-room": "zoë".encode().decode("latin-1")}) == "zoë"
        assert await say(user, "hi", fields=nobody) != await say(user, "hi", fields=nobody)
        assert await say(user, "hi", fields=nobody, key="k") == await say(user, "hi", fields=nobody, key="k")
        assert b"X-Room" in (await post(user, "hi", fields=nobody, seen="Hello")).body
        await user.become_end_user()
        assert await say(user, "hi", fields=nobody) == "ada"
        for options in ({"fields": {"user": "bob"}}, {"fields": {"model": "other"}}, {"headers": {"x-room": "bob"}}):
            assert (await post(user, "hi", **options)).status == 403

    run(scenario)


def test_requests_for_titles_make_no_turn():
    async def scenario():
        user = await start(echo)
        prompt = "### Task:\nGenerate a title.\n<chat_history>\nUSER: herons\nASSISTANT: birds\n</chat_history>"
        assert json.loads(await say(user, prompt))["title"] == "herons"
        assert await say(user, "Provide a concise, 5-word-or-less title for the conversation.\nUser: owls") == "owls"
        await say(user, "Name this chat", headers={"x-chat-task": "title_generation"})
        assert await user.turns() == []
        assert await say(user, "### Task:\nCook", headers={"x-chat-task": ""}) == "You said: ### Task:\nCook"

    run(scenario)


def test_a_failure_is_an_error_whose_text_no_token_gets():
    async def handler(ctx, message):
        ctx.emit("So")
        raise ValueError("password")

    async def scenario():
        user = await start(handler)
        for _ in ("operator", "end user"):
            response = await post(user, "hi")
            assert (response.status, response.headers["x-should-retry"]) == (500, "false")
            assert (await read_events(await post(user, "hi", stream=True)))[-1] == json.loads(response.body)
            turns = await user.turns()
            for shown in (response.body, turns, await user.follow(turns[0]["task"])):
                assert "password" not in str(shown)
            await user.become_end_user()

    run(scenario)


def test_a_stream_ends_with_an_error_when_it_is_stopped_or_its_token_expires():
    async def scenario():
        user = await start(rambling("a", "b", "c"))
        await user.become_end_user(expires_in=30)
        response = await post(user, "hi", stream=True)
        await user.ask(f"POST /cancel/{response.headers['x-request-id']}", {})
        assert (await read_events(response))[-1]["error"]["message"] == "the turn was stopped"
        assert (await read_events(await post(user, "hi", stream=True)))[-1]["error"]["type"] == "authentication_error"

    run(scenario)


@pytest.mark.parametrize("path", ["/v1/chat/completions", "/ag-ui/reply"])
def test_refusals_have_the_shape_of_their_protocol(path):
    async def scenario():
        user = await start(echo)
        api = HttpApi(user.lab.engine("a"), SECRET)
        body = {"model": "reply", "threadId": "ada", "runId": "1", "messages": [{"role": "user", "content": "hi"}]}
        line = f"POST {path}"
        refusals = {
            400: await user.request(line, {}),
            401: api.access.refuse_head(HttpRequest("POST", path, {}, {}, b"", True)),
            403: await user.request(line, body, {"origin": "null"}),
            404: await user.request(line + "x", body),
            415: await user.request(line, body, {"content-type": "text/plain"}),
        }
        await user.become_end_user()
        headers = {"authorization": f"Bearer {user.token}", "content-type": "application/json"}
        large = HttpRequest("POST", path, {}, headers | {"content-length": "2000000"}, b"", True)
        refusals[413] = api.access.refuse_head(large)
        refusals[503] = await api(HttpRequest("POST", path, {}, headers, json.dumps(body).encode(), True, crowded=True))
        for status, response in refusals.items():
            error = json.loads(response.body)
            assert response.status == status
            assert error["error"]["message"] if "v1" in path else error["type"] == "RUN_ERROR"

    run(scenario)
