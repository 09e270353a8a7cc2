"""Clicks on the buttons of `Channel.ask`."""

import asyncio
import contextlib
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.runtime.channels.bots import ask, only, running

from actonce import TaskFailed, WaitTimeout
from actonce.channels import Message
from actonce.channels.clicks import Clicks
from actonce.core.settings import EAGER_ARCHIVE
from actonce.storage.dormant import DormantTasks

pytestmark = pytest.mark.slow

CLOSED = "This question is no longer open."
STRANGER = "This question is for someone else."


@pytest.fixture(autouse=True)
def patient_discord(server, monkeypatch):
    """On a busy machine a refusal would come as a follow-up."""
    if server.name == "discord":
        monkeypatch.setattr("actonce.channels.discord.source.CONFIRM_S", 600.0)


def desk(server, **options):
    agent = new_agent("bot")
    channel = server.declare(agent, **options)

    @channel.on_message(interrupt="stop")
    async def answer(ctx, message: Message):
        choices = []
        for word in message.text.split():
            if word == "ask":
                choices.append(await channel.ask(ctx, message, "Sure?", ["Yes", "No"]))
            elif word == "expire":
                with contextlib.suppress(WaitTimeout):
                    await channel.ask(ctx, message, "Quick?", ["Yes"], timeout=0.01)
            elif word == "fail":
                await channel.ask(ctx, message, "Quick?", ["Yes"], timeout=0.01 if ctx.attempt == 1 else "1h")
            elif word == "withdraw":
                asking = asyncio.ensure_future(channel.ask(ctx, message, "Or?", ["Yes"]))
                await ctx.wait_for("withdraw")
                asking.cancel()
        await channel.reply(ctx, message, " ".join([*choices, message.text]))

    @agent.task("report")
    def report(ctx, chat):
        return channel.ask(ctx, chat, "**long** " * 2500, ["<Send>"], who=server.stranger, markdown=True)

    return agent


def test_a_click_counts_once_for_its_sender_and_its_question(server, tmp_path):
    chat = server.chat(1)
    with running(desk(server), tmp_path / "a") as client:
        server.until(server.is_listening)
        server.say(chat, "expire ask ask")
        expired, first = server.question(1), server.question(2)
        assert server.click(expired, "Yes") == CLOSED
        assert server.click(first, "No", user=server.stranger) == STRANGER
        real = first.buttons["No"]
        before_a_rewind = f"{real[:8]}text{real[12:]}"
        for data in ("yes", real.replace(":1:", ":7:"), real + "0", before_a_rewind):
            assert server.click(replace(first, buttons={"No": data}), "No") == CLOSED
        assert server.click(first, "Yes") is None
        assert server.click(first, "No") == CLOSED
        second = server.question(3)
        assert server.click(first, "Yes") is None
        assert server.click(second, "No") is None
        server.until(lambda: len(server.posts) == 4 and len(server.edits) == 2)
        assert server.click(second, "Yes") == CLOSED
        assert client.status()["ignored"][server.name]["click by someone else"] == 1
    assert server.texts()[-1] == "Yes No expire ask ask"
    assert server.edits == {(chat, first.id): "Sure?\n\n→ Yes", (chat, second.id): "Sure?\n\n→ No"}


def test_another_kind_asks_a_named_person_across_a_restart(server, tmp_path):
    with running(desk(server, allow=server.user), tmp_path / "a") as client:
        task = client.submit("report", server.chat(1), key="private" * 20).id
        question = server.question()
        server.until(server.is_listening)
    assert "private" not in question.buttons["<Send>"]
    server.until(lambda: server.name == "telegram" or not server.is_listening())
    with running(desk(server, allow=server.user), tmp_path / "a") as client:
        server.until(server.is_listening)
        assert server.click(question, "<Send>") == STRANGER
        assert server.click(question, "<Send>", user=server.stranger) is None
        assert client.handle(task).result() == "<Send>"
        server.until(lambda: server.edits)
    assert "<Send>" not in server.edits[question.chat, question.id]


@only("telegram")
def test_a_click_finds_a_dormant_task_by_its_digest(server, tmp_path, monkeypatch):
    dormant = []
    unload = DormantTasks.unload
    monkeypatch.setattr(DormantTasks, "unload", lambda self, task: unload(self, task) or dormant.append(task))
    agent = desk(server)

    @agent.task("filler")
    async def filler(ctx, payload):
        """Makes the log grow, so that it is compacted."""

    with running(agent, tmp_path / "a", settings=replace(EAGER_ARCHIVE, unload_after_s=0.1)) as client:
        task = client.submit("report", server.chat(1), key="long" * 30)
        question = server.question()
        server.poll(lambda: client.submit("filler", None).result() or task.id in dormant)
        assert server.click(question, "<Send>", user=server.stranger) is None
        assert task.result() == "<Send>"


@only("telegram")
def test_a_stop_beats_a_later_click_in_the_same_batch(server, tmp_path):
    with running(desk(server), tmp_path / "a"):
        server.say("101", "ask")
        question = server.question()
    server.say("101", "stop")
    click = server.press(question, "Yes")
    with running(desk(server), tmp_path / "a"):
        ask(server, "101", "last")
    assert server.responses[click] == CLOSED
    assert server.texts()[-2:] == ["stop", "last"]


@only("telegram")
def test_a_question_that_the_handler_has_withdrawn_is_closed(server, tmp_path):
    with running(desk(server), tmp_path / "a") as client:
        task = client.handle(f"telegram/{server.key('101', server.say('101', 'withdraw ask'))}")
        withdrawn = server.question()
        server.poll(lambda: "question:" in str(client.tasks(waiting_for="signal")))
        task.signal("withdraw")
        server.question(2)
        assert server.click(withdrawn, "Yes") == CLOSED


@only("telegram")
def test_a_retry_opens_an_expired_question_again(server, tmp_path):
    with running(desk(server), tmp_path / "a") as client:
        task = client.handle(f"telegram/{server.key('101', server.say('101', 'fail'))}")
        question = server.question()
        with pytest.raises(TaskFailed, match="no signal"):
            task.result()
        assert server.click(question, "Yes") == CLOSED
        client.retry(task.id)
        server.poll(lambda: client.tasks(waiting_for="signal"))
        assert server.click(question, "Yes") is None
        task.result()
    assert server.texts() == ["Quick?", "fail"]


@only("telegram")
def test_an_ephemeral_question_takes_a_click(server, tmp_path):
    with running(desk(server), tmp_path / "a"):
        server.say("-1005", "ask", message_id=0, ephemeral_message_id=1)
        question = server.question()
        assert server.click(question, "Yes") is None
        server.until(lambda: server.edits)
    assert server.edits == {(8, int(question.id)): "Sure?\n\n→ Yes"}


@only("discord")
def test_discord_confirms_a_slow_click_and_refuses_it_later(server, tmp_path, monkeypatch):
    async def slowly(clicks, click, handle=Clicks.handle):
        await asyncio.to_thread(server.until, lambda: server.responses)
        await handle(clicks, click)

    monkeypatch.setattr(Clicks, "handle", slowly)
    monkeypatch.setattr("actonce.channels.discord.source.CONFIRM_S", 0.0)
    with running(desk(server), tmp_path / "a"):
        server.until(server.is_listening)
        server.say("101", "ask")
        assert server.click(server.question(), "Yes", user=server.stranger) is None
        server.until(lambda: server.follow_ups)
    assert server.follow_ups == [{"content": STRANGER, "flags": 64}]
