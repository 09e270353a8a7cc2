"""Messages that are typed while a question with buttons is open."""

import asyncio
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.runtime.channels.bots import ask, only, running

from actonce.channels import Message, typed_answers
from actonce.channels.typed_answers import USE_BUTTONS
from actonce.core.settings import EAGER_ARCHIVE, Settings
from actonce.storage.dormant import DormantTasks

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def quick_readers(monkeypatch):
    monkeypatch.setattr(typed_answers, "READING_S", -600.0)


def shop(server):
    agent = new_agent("bot")
    channel = server.declare(agent)

    @channel.on_message(interrupt="stop")
    async def answer(ctx, message: Message):
        def confirm():
            return channel.ask(ctx, message, "Sure?", ["Approve", "Deny"])

        text = message.text
        if text == "buy":
            text = await confirm()
        elif text == "both":
            text = " ".join(await asyncio.gather(confirm(), confirm()))
        elif text == "listen":
            await ctx.schedule("pills", "pills", every="1s")
            text = f"heard {(await ctx.next_message()).text}"
        elif text == "either":
            asking = asyncio.ensure_future(confirm())
            text = f"heard {(await ctx.next_message()).text}"
            asking.cancel()
        await channel.reply(ctx, message, text)

    @agent.task("remind")
    async def remind(ctx, text):
        await channel.send(ctx, server.chat(1), text)

    @agent.task("pills")
    async def pills(ctx, payload):
        await ctx.unschedule("pills")
        await channel.send(ctx, "101", await channel.ask(ctx, "101", "Taken?", ["Yes", "No"], who=server.user))

    return agent


def begin(server, client, text="buy"):
    server.until(server.is_listening)
    server.say(server.chat(1), text)
    server.poll(lambda: client.tasks(waiting_for="signal"))
    return server.question()


def deny(server, question):
    """Wait for the reaction to what was typed, show that the question is still open, and let the queue run."""
    server.until(lambda: USE_BUTTONS in server.texts())
    assert server.click(question, "Deny") is None
    server.until(lambda: "Deny" in server.texts())
    ask(server, question.chat, "last")


@only("telegram")
def test_a_polite_yes_counts(server, tmp_path):
    with running(shop(server), tmp_path / "a") as client:
        server.say(begin(server, client).chat, "Yes please!")
        server.until(lambda: "Approve" in server.texts())


def test_a_typed_option_counts_and_never_runs_as_a_turn(server, tmp_path):
    mention = {"telegram": "@our_bot", "slack": "<@UBOT>", "discord": "<@4242>"}[server.name]
    with running(shop(server), tmp_path / "a") as client:
        question = begin(server, client)
        server.say(question.chat, f"{mention} Yes!")
        server.until(lambda: server.edits)
        server.poll(lambda: len(client.tasks(state="done")) == 2)
    with running(shop(server), tmp_path / "a"):  # Slack and Discord read it again from the history
        ask(server, question.chat, "last")
    assert server.texts() == ["Sure?", "Approve", "last"]
    assert server.edits == {(question.chat, question.id): "Sure?\n\n→ Approve"}


def test_a_yes_to_a_later_post_does_not_count(server, tmp_path):
    with running(shop(server), tmp_path / "a") as client:
        question = begin(server, client)
        client.submit("remind", "Awake?").result()
        server.say(question.chat, "yes")
        deny(server, question)
    assert server.texts() == ["Sure?", "Awake?", USE_BUTTONS, "Deny", "last"]


@only("telegram")
@pytest.mark.parametrize("between", [None, "post", "message"])
def test_ids_that_other_chats_have_used_up_do_not_count_as_messages(server, tmp_path, between):
    with running(shop(server), tmp_path / "a") as client:
        question = begin(server, client)
        server.use_up_ids(question.chat, 5)
        if between == "post":
            client.submit("remind", "Awake?").result()
        elif between == "message":
            server.say(question.chat, "in blue?")
        server.use_up_ids(question.chat, 5)
        server.say(question.chat, "yes")
        if between is None:
            server.until(lambda: "Approve" in server.texts())
        else:
            server.until(lambda: server.texts().count(USE_BUTTONS) == 1 + (between == "message"))
            deny(server, question)


@only("telegram")
@pytest.mark.parametrize(
    ("text", "fields", "stays"),
    [
        ("yes", {"date": 1}, False),
        ("yes", {"message_id": 0}, False),
        ("yes", {"reply_to_message": {"message_id": 1}}, False),
        ("yes", {"forward_origin": {}}, True),
        ("@ann yes", {}, True),
        ("yes, but only half", {}, True),
    ],
    ids=["unread", "earlier", "reply", "forward", "mention", "more"],
)
def test_a_yes_that_may_mean_something_else_gets_a_hint(server, tmp_path, text, fields, stays):
    with running(shop(server), tmp_path / "a") as client:
        question = begin(server, client)
        server.say("101", text, **fields)
        deny(server, question)
    assert server.texts() == ["Sure?", USE_BUTTONS, "Deny", *[text] * stays, "last"]


@only("telegram")
def test_a_stranger_cannot_answer_and_each_person_gets_one_hint(server, tmp_path):
    with running(shop(server), tmp_path / "a") as client:
        question = begin(server, client)
        server.say("101", "yes", user=server.stranger)
        server.say("101", "a")
        server.say("101", "b")
        deny(server, question)
    assert server.texts()[1:] == ["This question is for someone else.", USE_BUTTONS, "Deny", "yes", "a", "b", "last"]


@only("telegram")
def test_a_yes_answers_neither_of_two_questions(server, tmp_path):
    with running(shop(server), tmp_path / "a") as client:
        begin(server, client, "both")
        server.question(2)
        server.say("101", "yes")
        server.until(lambda: USE_BUTTONS in server.texts())
        assert [server.click(server.question(number), "Deny") for number in (1, 2)] == [None, None]


@only("telegram")
@pytest.mark.parametrize(("first", "typed", "answer"), [("either", "yes", "heard yes"), ("buy", "stop", "stop")])
def test_a_wait_for_a_message_and_a_stop_word_come_first(server, tmp_path, first, typed, answer):
    with running(shop(server), tmp_path / "a") as client:
        begin(server, client, first)
        ask(server, "101", typed)
    assert server.texts() == ["Sure?", answer]


@only("telegram")
def test_a_typed_option_wakes_a_dormant_turn(server, tmp_path, monkeypatch):
    dormant = []
    unload = DormantTasks.unload
    monkeypatch.setattr(DormantTasks, "unload", lambda self, task: unload(self, task) or dormant.append(task))
    with running(shop(server), tmp_path / "a", settings=replace(EAGER_ARCHIVE, unload_after_s=0.1)) as client:
        begin(server, client)
        server.poll(lambda: client.submit("remind", "").result() or dormant)
        ask(server, "101", "Deny")
    assert server.texts() == ["Sure?", "Deny"]


@only("telegram")
def test_a_yes_answers_the_reminder_that_has_passed_a_waiting_turn(server, tmp_path):
    with running(shop(server), tmp_path / "a", settings=Settings(schedule_period_min_s=1)) as client:
        begin(server, client, "listen")
        ask(server, "101", "Yes")
        ask(server, "101", "no")
    assert server.texts() == ["Taken?", "Yes", "heard no"]
