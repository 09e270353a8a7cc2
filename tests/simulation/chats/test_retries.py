"""What clients that retry by status alone, without a key, get from chat completions."""

import asyncio
import json

import pytest
from tests.runtime.harness import run
from tests.simulation.chats.chatting import content, start

from actonce.features.chats.unheard import RETRY_WITHIN_S, Unheard

NAMED = {"x-conversation-id": "ada"}
HISTORIES = pytest.mark.parametrize("history", ["agent", "client"])


class Script:
    """Its turns do what the words of their message say."""

    def __init__(self):
        self.bought = 0
        self.turns = set()

    async def buy(self):
        self.bought += 1

    async def reply(self, ctx, message):
        self.turns.add(ctx.task)
        for word in message["text"].split():
            if word == "buy":
                await ctx.effect("buy", self.buy)
            elif word == "think":
                await ctx.sleep(10)
            elif word == "ask":
                await ctx.wait_for("approval")
            elif word == "fail":
                raise ValueError("no")
        return "Done."


async def post(user, text, headers=NAMED, *, seen=()):
    """At the next replica."""
    names = list(user.lab.names)
    user.at = names[(names.index(user.at) + 1) % len(names)]
    body = {"model": "reply", "messages": [*seen, {"role": "user", "content": text}]}
    return await user.request("POST /v1/chat/completions", body, headers)


async def time_out(user, text, headers=NAMED, *, pause_s=1):
    """The replica goes on with the request, whose response nobody reads."""
    request = asyncio.ensure_future(post(user, text, headers))
    await asyncio.sleep(2)
    user.on_leave.pop()()
    await asyncio.sleep(pause_s)
    return request


@pytest.mark.parametrize(("text", "status"), [("fail", 500), ("buy fail", 400)])
def test_only_a_failure_without_an_action_may_be_retried(text, status):
    async def scenario():
        response = await post(await start(Script().reply), text)
        assert (response.status, response.headers["x-should-retry"]) == (status, "false")

    run(scenario)


def test_a_stopped_turn_is_not_retried():
    async def scenario():
        script = Script()
        user = await start(script.reply)
        request = asyncio.ensure_future(post(user, "think buy"))
        await asyncio.sleep(2)
        await user.ask(f"POST /cancel/{min(script.turns)}", {})
        assert (await request).status == 400

    run(scenario)


@pytest.mark.parametrize(("sends_history", "status"), [(True, 500), (False, 400)])
def test_a_reply_is_retried_only_if_it_stays_a_reply(sends_history, status):
    async def scenario():
        user = await start(Script().reply)
        asked = await content(await post(user, "ask fail"))
        seen = [{"role": "user", "content": "ask fail"}, {"role": "assistant", "content": asked}] * sends_history
        for _ in range(1 + sends_history):
            assert (await post(user, "Yes please!", seen=seen)).status == status

    run(scenario)


@HISTORIES
@pytest.mark.parametrize("pause_s", [1, 20])
def test_the_request_after_a_timeout_gets_the_answer(history, pause_s):
    async def scenario():
        script = Script()
        user = await start(script.reply, "ab", history=history)
        for _ in range(2):
            await time_out(user, "think buy")
        await asyncio.sleep(pause_s)
        assert await content(await post(user, "think buy")) == "Done."
        assert (script.bought, len(script.turns)) == (1, 1)

    run(scenario)


def test_without_the_note_a_retry_acts_again(bug_patch):
    bug_patch.setattr(Unheard, "add", lambda self, note: None)
    with pytest.raises(AssertionError, match=r"\(3, 3\)"):
        test_the_request_after_a_timeout_gets_the_answer("agent", 1)


@pytest.mark.parametrize("headers", [NAMED, {}])
@pytest.mark.parametrize("is_retried", [True, False])
def test_a_later_equal_message_is_new(headers, is_retried):
    async def scenario():
        script = Script()
        user = await start(script.reply)
        await time_out(user, "think buy", headers)
        await (post(user, "think buy", headers) if is_retried else asyncio.sleep(RETRY_WITHIN_S))
        await asyncio.sleep(1)
        assert await content(await post(user, "think buy", headers)) == "Done."
        assert script.bought == 2

    run(scenario)


def test_the_retry_of_a_yes_approves_no_other_question():
    async def scenario():
        script = Script()
        user = await start(script.reply, "ab")
        await post(user, "ask think ask buy")
        await time_out(user, "yes", pause_s=20)
        assert "Do you approve?" in await content(await post(user, "yes"))
        assert script.bought == 0

    run(scenario)


def test_a_turn_that_was_stopped_meanwhile_does_not_run_again():
    async def scenario():
        script = Script()
        user = await start(script.reply, "ab")
        await time_out(user, "think buy")
        await user.ask(f"POST /cancel/{min(script.turns)}", {})
        assert ((await post(user, "think buy")).status, script.bought) == (400, 0)

    run(scenario)


def test_a_request_that_got_503_after_it_was_stored_is_known_again():
    async def scenario():
        script = Script()
        user = await start(script.reply, "ab")
        acknowledgements = user.lab.engine("b").acknowledgements
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(acknowledgements, "when_kept", lambda *args, **options: None)
            assert (await post(user, "buy")).status == 503
        await asyncio.sleep(1)
        assert (await content(await post(user, "buy")), script.bought) == ("Done.", 1)

    run(scenario)


@HISTORIES
@pytest.mark.parametrize("text", ["think buy", "buy think", "think"])
def test_an_unnamed_retry_gets_an_error_in_place_of_what_may_be_another_persons_answer(history, text):
    async def scenario():
        script = Script()
        user = await start(script.reply, "ab", history=history)
        for _ in range(2):
            await time_out(user, text, {})
        response = await post(user, text, {})
        await asyncio.sleep(12)
        if "buy" in text:
            assert (response.status, script.bought) == (400, 1)
            assert "already led to an action" in json.loads(response.body)["error"]["message"]
        else:
            assert (await content(response), len(script.turns)) == ("Done.", 2)

    run(scenario)
