"""What a messenger's user gets from `actonce.loop`: questions, reminders and notices, each once."""

import pytest
from tests.integrations.loop.providers import Client, Refusal
from tests.runtime.channels.bots import only, running
from tests.runtime.channels.loop_bot import make_bot, matrix, telegram
from tests.runtime.channels.talking import say, texts

from actonce import NonRetryable
from actonce.engine.handler.messengers import FAILED, Messenger
from actonce.testing import Harness, explore

pytestmark = pytest.mark.slow

TYPED = "Refund 40?\n\nPlease answer yes or no."


def click(bot, turn, option):
    turn.signal(bot.posts("telegram")[-1]["signal"], option)


def test_a_click_a_signal_and_a_timeout_each_end_one_question():
    with Harness(make_bot()[0], strict=True) as bot:
        turn = say(bot, "refund refund refund refund")
        click(bot, turn, "Deny")
        turn.signal("approval", True, question=turn.question())
        click(bot, turn, "Approve")
        bot.skip("11m")
        assert texts(bot) == ["Refund 40?"] * 4 + ["Declined. Refunded. Refunded. Nobody approved this call in time."]
        assert bot.posts("bank") == [40, 40]


@pytest.mark.parametrize("by", ["click", "signal", "text"])
def test_a_yes_counts_only_for_the_question_that_was_shown(by):
    declare = matrix if by == "text" else telegram
    kind = declare.__name__
    with Harness(make_bot(declare)[0]) as bot:
        turn = say(bot, "refund", kind=kind)
        agree = {
            "click": lambda: click(bot, turn, "Approve"),
            "signal": lambda: turn.signal("approval", True),
            "text": lambda: say(bot, "yes", kind=kind),
        }[by]
        bot.deploy(make_bot(declare, euros=50)[0])
        agree()
        assert bot.posts("bank") == []
        assert by == "signal" or texts(bot, kind)[-1].startswith("Refund 50?")
        agree()
        assert bot.posts("bank") == [50]


def test_on_matrix_only_the_sender_answers_and_no_message_is_lost():
    with Harness(make_bot(matrix)[0], strict=True) as bot:
        say(bot, "refund refund refund", kind="matrix")
        for sender, text in [("9", "yes"), ("8", "yes, but half"), ("8", "Yes please!"), ("9", "hi")]:
            say(bot, text, kind="matrix", sender=sender)
        bot.skip("11m")
        answer = "Declined. Refunded. Nobody approved this call in time."
        assert texts(bot, "matrix") == [TYPED] * 3 + [answer] + ["Hello."] * 3
        assert bot.posts("bank") == [40]


@pytest.mark.parametrize("text", ["fail", "outage", "hang"])
def test_the_user_hears_once_of_a_failure(text):
    async def around(ctx, say, answer):
        await say("One moment.")
        await answer()

    with Harness(make_bot(around=around, retry_for="1m", timeout="10s")[0]) as bot:
        say(bot, text, thread="3")
        bot.skip("3m")
        assert texts(bot) == ["One moment.", FAILED]
        assert bot.posts()[-1]["thread"] == "3"


def test_the_user_hears_that_the_credit_has_ended_after_a_refund():
    def script(chat):
        if chat[-1][0] == "tool":
            raise Refusal("no credit", 402)
        return "refund", {}

    provider = Client()
    provider.script = script
    with Harness(make_bot(client=provider.openai())[0]) as bot:
        click(bot, say(bot, "refund"), "Approve")
        _, notice = texts(bot)
        assert notice.startswith("The assistant cannot use its model.")
        assert notice.endswith("may have been done.")


def heard_with_apology():
    async def around(ctx, say, answer):
        try:
            await answer()
        except Exception:
            await say("Sorry.")
            raise

    with Harness(make_bot(around=around)[0]) as bot:
        say(bot, "fail")
        return texts(bot)


def test_a_handler_that_apologises_gets_no_notice():
    assert heard_with_apology() == ["Sorry."]


def test_an_overlooked_apology_is_caught(bug_patch):
    bug_patch.setattr(Messenger, "note_action", lambda *_: None)
    assert heard_with_apology() == ["Sorry.", FAILED]


@pytest.mark.parametrize(("chat", "heard"), [("7", "Sorry."), ("1", FAILED)])
def test_a_hook_replaces_the_notice_if_it_writes_to_that_chat(chat, heard):
    agent, channel = make_bot()

    @agent.on_failure("telegram")
    async def hook(ctx, failure):
        await ctx.sleep(5)
        await channel.send(ctx, chat, "Sorry.")

    with Harness(agent) as bot:
        say(bot, "fail")
        bot.skip(10)
        assert texts(bot) == [heard]


def test_a_stopped_turn_gets_no_notice():
    with Harness(make_bot(interrupt="stop")[0]) as bot:
        say(bot, "refund")
        say(bot, "stop")
        assert texts(bot) == ["Refund 40?", "Hello."]


def test_a_bot_without_the_loop_sends_only_what_it_says():
    async def around(ctx, say, answer):
        await ctx.schedule("tidy", "reminder", "tidy up", every="1m")
        raise NonRetryable("no")

    with Harness(make_bot(around=around)[0]) as bot:
        say(bot, "hello")
        bot.skip("90s")
        assert [task.result() for task in bot.tasks("reminder")] == ["Reminder: tidy up"]
        assert texts(bot) == []


async def sends_itself(ctx, channel):
    await channel.send(ctx, 7, "Tea!")
    return "sent"


async def lets_a_child_send(ctx, channel):
    await ctx.spawn("send", "Tea!")
    return "queued"


async def returns_data(ctx, channel):
    return {"checked": True}


@pytest.mark.parametrize(
    ("reminder", "heard"),
    [(None, ["Reminder: *tea*"]), (sends_itself, ["Tea!"]), (lets_a_child_send, ["Tea!"]), (returns_data, [])],
)
def test_a_reminder_arrives_once_also_while_a_question_is_open(reminder, heard):
    agent, channel = make_bot(reminder=reminder)
    agent.task("send")(lambda ctx, text: channel.send(ctx, "7", text))
    with Harness(agent, strict=True) as bot:
        say(bot, "remind")
        say(bot, "refund")
        bot.skip("1m")
        assert texts(bot) == ["Set.", "Refund 40?", *heard]
        assert len(bot.tasks("reminder")) == 1


@pytest.mark.parametrize("sample", [3, pytest.param(None, marks=pytest.mark.soak)])
@pytest.mark.parametrize("by", ["click", "signal", "text"])
def test_no_fault_repeats_a_refund_a_reminder_or_a_notice(by, sample):
    declare = matrix if by == "text" else telegram
    kind = declare.__name__

    def scenario(bot):
        turn = say(bot, "refund remind outage", kind=kind)
        if by == "text":
            say(bot, "yes", kind=kind)
        elif by == "click":
            click(bot, turn, "Approve")
        else:
            turn.signal("approval", True)
        bot.skip(10)
        assert bot.posts("bank") == [40]
        assert sorted(text for text in texts(bot, kind) if "40?" not in text) == [FAILED, "Reminder: *tea*"]

    agent, channel = make_bot(declare, retries=2)
    # As on Slack, a lookup with a declared lag keeps a post in doubt from being repeated.
    channel.sink.can_lookup = True
    channel.sink.lookup_lag_s = 0.0
    explore(agent, scenario, sample=sample)


def test_each_service_shows_all_three_and_a_retry_still_answers(server, tmp_path):
    chat = server.chat(1)
    with running(make_bot(server.declare)[0], tmp_path / "a") as operator:
        server.until(server.is_listening)
        message = server.say(chat, "refund remind fail")
        question = server.question()
        assert server.click(question, "Approve") is None
        server.until(lambda: len(server.posts) == 3)
        operator.retry(f"{server.name}/{server.key(chat, message)}")
        server.until(lambda: len(server.posts) == 4)
    heard = [text.replace("\\", "") for text in server.texts(chat)]
    assert sorted(heard) == [FAILED, "Refund 40?", "Refunded. Set.", "Reminder: *tea*"]


@only("telegram")
def test_a_signal_closes_the_buttons_of_its_question(server, tmp_path):
    chat = server.chat(1)
    with running(make_bot(server.declare)[0], tmp_path / "a") as operator:
        task = f"telegram/{server.key(chat, server.say(chat, 'refund refund'))}"
        first = server.question(1)
        server.poll(lambda: "question:" in str(operator.tasks(waiting_for="signal")))
        operator.handle(task).signal("approval", True)
        second = server.question(2)
        assert server.click(first, "Deny") == "This question is no longer open."
        assert server.click(second, "Deny") is None
        server.until(lambda: "Refunded. Declined." in server.texts(chat))
