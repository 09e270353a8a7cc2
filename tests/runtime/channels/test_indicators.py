"""Typing indicators."""

import asyncio
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.runtime.channels.bots import ask, only, running

from actonce.channels import Message, indicators

pytestmark = pytest.mark.slow


@pytest.fixture
def agent(server, monkeypatch):
    """It answers a number once its chat has seen as many indicators."""
    monkeypatch.setattr(indicators, "SCAN_S", 0.02)
    monkeypatch.setattr(indicators, "DELAY_S", 0.0)
    agent = new_agent("bot")
    channel = server.declare(agent)
    channel._typing = replace(channel._typing, refresh_s=0.0)

    @channel.on_message(retries=0)
    def answer(ctx, message: Message):
        if message.text == "wait":
            ctx.wait_for("never")
        server.until(lambda: server.typing.count(message.chat) >= int(message.text))
        channel.reply(ctx, message, message.text)

    return agent


def test_an_indicator_is_kept_up_only_while_its_turn_works(server, agent, tmp_path):
    place = {"thread_ts": "1.1"} if server.name == "slack" else {}
    with running(agent, tmp_path / "a") as client:
        server.until(server.is_listening)
        server.say(server.chat(1), "wait", **place)
        ask(server, server.chat(2), "3", **place)
        server.poll(lambda: client.tasks(waiting_for="signal") and client.tasks(state="done"))
        ask(server, server.chat(3), "5", **place)
        before = len(server.typing)
        ask(server, server.chat(3), "15", **place)
        assert set(server.typing[before:]) == {server.chat(3)}
        if server.name == "slack":
            server.until(lambda: "1.1" in server.cleared)


@only("telegram")
@pytest.mark.parametrize("fault", ["hang", "limit", "refusal"])
def test_a_failing_indicator_leaves_the_turn_alone(server, agent, tmp_path, monkeypatch, fault):
    async def fail():
        if fault == "hang":
            await asyncio.Event().wait()
        return server.rate_limit(600) if fault == "limit" else server.blocked()

    monkeypatch.setattr(indicators, "REQUEST_S", 600)
    server.typing_fault = fail
    with running(agent, tmp_path / "a") as client:
        ask(server, "101", "1")
        assert client.status()["sources"]["telegram-presence"]["failures"] == 0
    assert server.typing == ["101"]


@only("slack")
def test_slack_shows_a_status_once_its_older_method_is_gone(server, agent, tmp_path):
    server.status_method = "agents.sessions.setStatus"
    with running(agent, tmp_path / "a"):
        server.until(server.is_listening)
        ask(server, "D101", "1", thread_ts="1.1")
        server.until(lambda: "1.1" in server.cleared)


@only("slack")
def test_slack_opens_no_thread_for_a_status(server, agent, tmp_path):
    with running(agent, tmp_path / "a"):
        server.until(server.is_listening)
        server.say("D101", "3")
        ask(server, "D102", "5", thread_ts="1.1")
        shown = set(server.typing)
        ask(server, "D101", "3", thread_ts="1.1")
    assert shown == {"D102"}
