"""A channel listens in the home cell, for a conversation in another."""

import pytest
from tests.real_cells import RealCells, moving
from tests.runtime.channels.bots import ask

from actonce import Agent
from actonce.channels import Message, typed_answers

pytestmark = pytest.mark.slow


def shop(server):
    agent = Agent("bot")
    channel = server.declare(agent)

    @channel.on_message(interrupt="stop", merge=0.01)
    def answer(ctx, message: Message):
        text = message.text
        if text.startswith("buy"):
            text = channel.ask(ctx, message, "Sure?", ["Approve", "Deny"])
        elif text == "report":
            [text] = ctx.gather(ctx.spawn("report", message.chat))
        elif text == "think":
            server.typing.clear()
            server.until(lambda: message.chat in server.typing)
        channel.reply(ctx, message, text)

    @agent.task("report")
    async def report(ctx, chat):
        return await channel.ask(ctx, chat, "Send it?", ["Send"], who=server.user)

    return agent


def test_a_moved_chat_has_clicks_typed_answers_merging_stop_words_and_indicators(server, tmp_path, monkeypatch):
    monkeypatch.setattr(typed_answers, "READING_S", -600.0)
    if server.name == "discord":
        monkeypatch.setattr("actonce.channels.discord.source.CONFIRM_S", 600.0)
    chat = moving(f"{server.name}/", server.chat)

    def turns():
        def look(engine):
            return list(map(engine.ledger.task, engine.ledger.tasks.turns_of(f"{server.name}/{chat}")))

        return cells.call(cells.two.inspect, look)

    with RealCells(lambda _: shop(server), tmp_path) as cells:
        server.until(server.is_listening)
        server.say(chat, "buy a-private-thing")
        question = server.question(1)
        cells.split()
        server.say(chat, "a-private-thing")
        server.say(chat, "and more")
        server.poll(lambda: len(turns()) == 3)
        assert server.click(question, "Deny", user=server.stranger) == "This question is for someone else."
        assert server.click(question, "Deny") is None
        server.until(lambda: len(server.posts) == 4)
        assert server.texts()[1:] == [typed_answers.USE_BUTTONS, "Deny", "a-private-thing\nand more"]

        server.say(chat, "buy")
        server.question(2)
        server.poll(lambda: any(turn.current_wait for turn in turns()))
        server.say(chat, "yes")
        server.until(lambda: "Approve" in server.texts() and len(server.edits) == 2)

        server.say(chat, "report")
        assert server.click(server.question(3), "Send") is None
        server.until(lambda: "Send" in server.texts())

        server.say(chat, "buy")
        question = server.question(4)
        ask(server, chat, "stop")
        assert server.click(question, "Approve") == "This question is no longer open."
        if server.name != "slack":  # it has indicators only in threads
            ask(server, chat, "think")
    assert "yes" not in server.texts()
    assert cells.holders("a-private-thing") == ["two"]
