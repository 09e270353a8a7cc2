"""In a group, `ctx.next_message` takes only the message of the sender whom it has asked."""

import pytest
from tests.agents import new_agent

from actonce import WaitTimeout
from actonce.channels import Message
from actonce.channels.matrix import Matrix

LONG = "x" * 50_000
"""Makes a payload a blob."""


def shop(**wait_options):
    agent = new_agent("shop")
    channel = Matrix(agent, "http://127.0.0.1:9", "token", allow="anyone")

    @agent.task("confirm")
    async def confirm(ctx, _):
        await channel.send(ctx, "!group", "Sure?")
        try:
            answer = await ctx.next_message(timeout="1d", **wait_options)
        except WaitTimeout:
            return await channel.send(ctx, "!group", "Nobody answered.")
        await channel.send(ctx, "!group", f"{answer.sender} answered {answer.text}")

    @channel.on_message
    async def handle(ctx, message: Message):
        if message.text == "order":
            await confirm(ctx, None)
        elif message.text == "later":
            await ctx.schedule("later", "confirm", None, every="30d")
        else:
            await channel.reply(ctx, message, f"{message.sender} said {message.text}")

    return agent


def say(bot, sender, text, padding=""):
    return bot.submit("matrix", Message(id=text, chat="!group", sender=sender, text=text, raw={"padding": padding}))


def texts(bot):
    return [post["text"] for post in bot.posts("matrix")]


@pytest.mark.parametrize("padding", ["", LONG], ids=["short", "long"])
@pytest.mark.parametrize("meanwhile", ["nothing", "unloading", "crash"])
def test_only_the_asked_member_answers_and_the_others_keep_their_order(run_agent, meanwhile, padding):
    bot = run_agent(shop(), strict=True)
    say(bot, "ada", "order", padding)
    if meanwhile == "unloading":
        bot.skip("1h")
    say(bot, "bob", "yes", padding)
    say(bot, "eve", "hello")
    if meanwhile == "crash":
        bot.crash()
    assert texts(bot) == ["Sure?"]
    say(bot, "ada", "no", padding)
    say(bot, "ada", "thanks")
    assert texts(bot) == ["Sure?", "ada answered no", "bob said yes", "eve said hello", "ada said thanks"]


def test_another_members_message_does_not_prevent_the_timeout(run_agent):
    bot = run_agent(shop(), strict=True)
    say(bot, "ada", "order")
    say(bot, "bob", "yes")
    bot.skip("25h")
    assert texts(bot) == ["Sure?", "Nobody answered.", "bob said yes"]


@pytest.mark.parametrize("waited", ["1s", "1h"])
def test_a_handler_may_ask_anyone(run_agent, waited):
    bot = run_agent(shop(anyone=True), strict=True)
    say(bot, "ada", "order")
    bot.skip(waited)
    say(bot, "bob", "yes")
    assert texts(bot) == ["Sure?", "bob answered yes"]


def test_a_turn_without_a_sender_asks_anyone(run_agent):
    bot = run_agent(shop(), strict=True)
    say(bot, "", "order")
    say(bot, "bob", "yes")
    assert texts(bot) == ["Sure?", "bob answered yes"]


def test_a_reminder_asks_the_member_who_has_set_it(run_agent):
    bot = run_agent(shop(), strict=True)
    say(bot, "ada", "later")
    bot.skip("721h")
    say(bot, "bob", "yes")
    say(bot, "ada", "no")
    assert texts(bot) == ["Sure?", "ada answered no", "bob said yes"]


def test_a_deploy_may_add_anyone_while_a_question_is_open(run_agent):
    bot = run_agent(shop(), strict=True)
    say(bot, "ada", "order")
    bot.deploy(shop(anyone=True))
    say(bot, "ada", "yes")
    assert texts(bot) == ["Sure?", "ada answered yes"]


def test_a_test_can_crash_during_a_wait_for_anyone(run_agent):
    bot = run_agent(shop(anyone=True), strict=True)
    bot.crash(at="during next_message")
    say(bot, "ada", "order")
    say(bot, "bob", "yes")
    assert texts(bot) == ["Sure?", "bob answered yes"]
