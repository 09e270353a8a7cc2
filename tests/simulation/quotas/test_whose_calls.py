"""Whose calls `limit_per_user` counts: a messenger's sender's, those of their children, and none in an outage."""

import httpx
import pytest
from tests.agents import new_agent

from actonce import QuotaSpent
from actonce.channels import Message
from actonce.channels.matrix import Matrix
from actonce.core.user_keys import chat_key, user_prefix
from actonce.features.quotas.api import Spend
from actonce.testing import Harness

YOURS = "You have reached your daily limit. Please come back after midnight UTC."
OURS = "The assistant has reached its daily limit. Please come back after midnight UTC."
REQUEST = httpx.Request("POST", "http://127.0.0.1/")


def status(code):
    return httpx.HTTPStatusError("", request=REQUEST, response=httpx.Response(code, request=REQUEST))


def make_bot(*errors):
    """Each user has two calls, and all have five. The provider first raises these errors."""
    agent = new_agent("bot")
    agent.quota("model", 5, "day", limit_per_user=2)
    channel = Matrix(agent, "http://127.0.0.1:9", "token", allow="anyone")
    failures = list(errors)

    async def model(ctx):
        async with ctx.quota("model"):
            if failures:
                raise failures.pop()
        return "Fine."

    @agent.task("work")
    async def work(ctx, conversations):
        if not conversations:
            return await ctx.step("model", model, ctx)
        return (await ctx.gather(await ctx.spawn("work", conversations[1:], conversation=conversations[0])))[0]

    @channel.on_message(retry_for="1h")
    async def answer(ctx, message: Message):
        if message.text == "later":
            return await ctx.schedule("later", "work", [], every="1m")
        try:
            await channel.reply(ctx, message, await work(ctx, [None, "other"] if message.text == "delegate" else []))
        except QuotaSpent:
            if message.text == "own words":
                await channel.reply(ctx, message, "Enough.")
            raise

    return Harness(agent)


def say(bot, text="hi", *, sender="ada", chat="!group"):
    before = len(bot.posts())
    bot.submit("matrix", Message(id="1", chat=chat, sender=sender, text=text))
    return [post["text"] for post in bot.posts()[before:]]


@pytest.mark.parametrize(("text", "refusal"), [("hi", YOURS), ("delegate", YOURS), ("own words", "Enough.")])
def test_a_sender_has_one_count_in_all_chats_and_hears_once_of_its_end(text, refusal):
    with make_bot() as bot:
        assert say(bot, text) + say(bot, text, chat="!private") == ["Fine.", "Fine."]
        assert say(bot, text) == [refusal]
        assert say(bot, text, sender="bob") == ["Fine."]


def test_a_reminder_counts_for_the_sender_who_has_set_it():
    with make_bot() as bot:
        say(bot, "later")
        bot.skip("150s")
        assert say(bot) + say(bot, sender="bob") == [YOURS, "Fine."]


@pytest.mark.parametrize("below", [[None, None], ["other", None]])
def test_the_descendants_of_a_web_chats_turn_have_its_user(below):
    with make_bot() as bot:
        chats = [chat_key("work", user_prefix(user), "trip") for user in ("ada", "ada", "ada", "bob")]
        assert [bot.submit("work", [chat, *below]).state for chat in chats] == ["done", "done", "failed", "done"]


def heard_after(*errors):
    with make_bot(*errors) as bot:
        say(bot)
        bot.skip("10m")
        return [post["text"] for post in bot.posts()]


@pytest.mark.parametrize(
    ("error", "times", "heard"),
    [
        (status(503), 6, "Fine."),
        (httpx.ConnectError(""), 6, "Fine."),
        (httpx.ReadTimeout(""), 3, "Fine."),
        (httpx.ReadTimeout(""), 5, OURS),  # the provider may bill these
        (status(400), 2, YOURS),
    ],
)
def test_an_outage_does_not_spend_the_users_day(error, times, heard):
    assert heard_after(*[error] * times) == [heard]


def test_a_counted_outage_is_caught(bug_patch):
    bug_patch.setattr(Spend, "_observe_outage", lambda *_, **__: None)
    assert heard_after(*[status(503)] * 3) == [YOURS]
