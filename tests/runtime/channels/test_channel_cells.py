"""A channel listens in the home cell, for a conversation in another."""

import itertools

import pytest
from tests.agents import new_agent
from tests.real_cells import RealCells, moving
from tests.runtime.channels.bots import ask

from actonce.channels import Message, typed_answers
from actonce.channels.clicks import Refusal
from actonce.core.cells import slot_of

pytestmark = pytest.mark.slow


def shop(server):
    agent = new_agent("bot")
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


def turns(cells, server, chat):
    def look(engine):
        return list(map(engine.ledger.task, engine.ledger.tasks.turns_of(f"{server.name}/{chat}")))

    return cells.call(cells.two.inspect, look)


def test_a_moved_chat_has_clicks_typed_answers_merging_stop_words_and_indicators(server, tmp_path, monkeypatch):
    monkeypatch.setattr(typed_answers, "READING_S", -600.0)
    if server.name == "discord":
        monkeypatch.setattr("actonce.channels.discord.source.CONFIRM_S", 600.0)
    chat = moving(f"{server.name}/", server.chat)

    with RealCells(lambda _: shop(server), tmp_path) as cells:
        server.until(server.is_listening)
        server.say(chat, "buy a-private-thing")
        question = server.question(1)
        cells.split()
        server.say(chat, "a-private-thing")
        server.say(chat, "and more")
        server.poll(lambda: len(turns(cells, server, chat)) == 3)
        assert server.click(question, "Deny", user=server.stranger) == "This question is for someone else."
        assert server.click(question, "Deny") is None
        server.until(lambda: len(server.posts) == 4)
        assert server.texts()[1:] == [typed_answers.USE_BUTTONS, "Deny", "a-private-thing\nand more"]

        server.say(chat, "buy")
        server.question(2)
        server.poll(lambda: any(turn.current_wait for turn in turns(cells, server, chat)))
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


def test_a_cell_that_is_down_holds_up_only_its_own_chats(server, tmp_path, monkeypatch):
    monkeypatch.setattr(typed_answers, "READING_S", -600.0)
    if server.name == "discord":
        monkeypatch.setattr("actonce.channels.discord.source.CONFIRM_S", 600.0)
    away = moving(f"{server.name}/", server.chat)
    here = next(one for one in map(server.chat, itertools.count(1)) if slot_of(f"{server.name}/{one}") < 120)
    with RealCells(lambda _: shop(server), tmp_path) as cells:
        server.until(server.is_listening)
        cells.split()
        server.say(away, "buy")
        question = server.question(1)
        server.poll(lambda: any(turn.current_wait for turn in turns(cells, server, away)))
        cells.stop_two()
        assert server.click(question, "Deny") == Refusal.UNAVAILABLE.value[1]
        server.say(away, "yes")
        server.say(away, "missed")
        server.say(here, "buy")
        assert server.click(server.question(2), "Deny") is None
        server.until(lambda: "Deny" in server.texts())
        assert not {"Approve", "missed"} & set(server.texts())
        cells.start_two()
        server.until(lambda: "missed" in server.texts())
    assert [one for one in server.texts() if one in ("Approve", "yes", "missed")] == ["Approve", "missed"]
