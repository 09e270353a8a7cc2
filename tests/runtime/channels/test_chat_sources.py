"""Telegram, Slack and Discord on a replica in this process, with the real libraries against loopback services."""

import asyncio
import logging

import pytest
from tests.agents import new_agent
from tests.runtime.channels.bots import ask, echo, only, running, said

from actonce import ConfigError
from actonce.channels import Message
from actonce.sim.batch import Order, scenario
from actonce.sim.run import run_seed

pytestmark = pytest.mark.slow


def test_people_are_answered_once_and_bots_never_and_no_token_is_logged(server, tmp_path, caplog):
    caplog.set_level(logging.DEBUG)
    first = server.chat(1)
    second = server.chat(2)
    with running(echo(server), tmp_path / "a"):
        server.until(server.is_listening)
        server.say(first, "beep", bot=True)
        server.faults.append(server.rate_limit(1))
        for chat, text in ((first, "one"), (second, "two"), (first, "three")):
            ask(server, chat, text)
    assert server.texts() == [f"{first} one", f"{second} two", f"{first} three"]
    assert "secret" not in caplog.text


def test_a_sync_handler_without_types_gets_a_long_reply_split(server, tmp_path):
    agent = new_agent("bot")
    channel = server.declare(agent)
    words = [f"w{number}&*" for number in range(1000)]

    @channel.on_message(retries=0)
    def answer(ctx, message):
        channel.reply(ctx, message, " ".join([*words, message["text"]]), key="answer")

    with running(agent, tmp_path / "a"):
        server.until(server.is_listening)
        ask(server, server.chat(1), "end")
    assert len(server.posts) > 1
    assert "".join(server.texts()).replace("&amp;", "&").replace("\\", "").split() == [*words, "end"]


@only("discord")
def test_a_sync_handler_waits_for_a_limit_before_its_intent(server, tmp_path):
    agent = new_agent("bot")
    channel = server.declare(agent)
    server.limit_headers = {"X-RateLimit-Remaining": "0", "X-RateLimit-Reset-After": "0.5"}
    publish = channel.sink.publish
    published = []

    async def counted(body, *arguments):
        published.append(body)
        return await publish(body, *arguments)

    channel.sink.publish = counted

    @channel.on_message
    def answer(ctx, message: Message):
        channel.reply(ctx, message, "word " * 500 + message.text)

    with running(agent, tmp_path / "a"):
        server.until(server.is_listening)
        ask(server, server.chat(1), "end")
    assert len(published) == len(server.posts) == 2


@only("telegram")
def test_telegram_topics_notices_and_an_id_that_restarts(server, tmp_path):
    with running(echo(server), tmp_path / "a"):
        server.say("101", None, new_chat_members=[])
        ask(server, "101", "one", message_thread_id=5, is_topic_message=True, poll="unparsable")
        server.until(lambda: server.polls[-1] == 502)
        server.end_long_poll()
        server.until(lambda: server.polls[-1] == 0)
        server.next_update = 7
        ask(server, "101", "two", bot=True, sender_chat={"id": 101})
    assert server.texts() == ["101:5 one", "101 two"]
    assert server.posts[0].arguments["message_thread_id"] == 5


@only("slack")
def test_slack_mentions_threads_and_acknowledgements(server, tmp_path):
    with running(echo(server), tmp_path / "a"):
        server.until(server.is_listening)
        server.say("C1", "chatter")
        server.say("C1", "<@UBOT> edited", subtype="message_changed")
        thread = ask(server, "C1", "<@UBOT> a &amp; one")
        ask(server, "C1", "<@UBOT> two", thread_ts=thread)
        server.until(lambda: not server.unacknowledged)
    assert server.texts() == ["C1 &lt;@UBOT&gt; a &amp; one", f"C1:{thread} &lt;@UBOT&gt; two"]
    assert server.posts[1].arguments["thread_ts"] == thread


@only("slack")
def test_slack_is_acknowledged_only_for_what_is_stored(server, tmp_path, caplog):
    with running(echo(server), tmp_path / "a"):
        server.until(server.is_listening)
        ask(server, "D101", "one")
        server.history_status = 500
        server.say("D102", "held")
        ask(server, "D101", "two")
        assert "held" in [event["text"] for event in list(server.unacknowledged.values())]
        server.history_status = 200
        server.until(lambda: server.texts("D102"))


@only("slack")
def test_slack_order_holds_beside_the_connection_of_a_frozen_replica(server, tmp_path):
    class Frozen:
        async def send_json(self, frame):
            pass

    server.sockets.append(Frozen())
    with running(echo(server), tmp_path / "a"):
        server.until(lambda: len(server.sockets) == 2)
        for number in range(9):
            server.say("D101", str(number))
        server.sockets.pop(0)
        ask(server, "D101", "9")
    assert said(server, "D101") == list("0123456789")


@only("slack")
def test_slack_needs_an_app_token_only_to_receive(server):
    channel = server.declare(new_agent("bot"), app_token=None)
    with pytest.raises(ConfigError, match="app_token"):
        channel.on_message(lambda ctx, message: None)


@only("slack", "discord")
@pytest.mark.parametrize("clock_ahead_s", [-3600, 3600])
def test_what_was_said_while_no_replica_ran_is_answered_in_order(server, tmp_path, clock_ahead_s):
    known = server.chat(1)
    new = server.chat(2)
    server.clock_ahead_s = clock_ahead_s - 60
    server.say(known, "before-the-first-start")
    server.clock_ahead_s = clock_ahead_s
    if server.name == "slack":
        server.unacknowledged.clear()  # Slack has given up on it
    with running(echo(server), tmp_path / "a"):
        server.until(server.is_listening)
        ask(server, known, "0")
        ask(server, known, "1")
    server.until(lambda: not server.is_listening())
    for number in range(2, 20):
        server.say(known, str(number))
        for _ in range(6):  # several pages
            server.say(known, "beep", bot=True)
    server.say(new, "missed")
    with running(echo(server), tmp_path / "a"):
        server.until(lambda: len(server.posts) >= 20)
        ask(server, new, "live")
        server.redeliver()
        ask(server, known, "20")
    assert said(server, known) == [str(number) for number in range(21)]
    assert said(server, new) == ["missed", "live"]


@only("slack", "discord")
def test_a_connection_that_the_service_ends_is_replaced(server, tmp_path):
    chat = server.chat(1)
    with running(echo(server), tmp_path / "a"):
        server.until(server.is_listening)
        ask(server, chat, "one")
        server.drop_connections()
        server.say(chat, "two")
        ask(server, chat, "three")
    assert said(server, chat) == ["one", "two", "three"]
    if server.name == "discord":
        assert len(server.sessions) == 1


@only("slack", "discord")
def test_a_stop_that_interrupts_the_goodbye_still_closes_the_connection(server, tmp_path, monkeypatch):
    import aiohttp

    connect = aiohttp.ClientSession.ws_connect
    sessions = []

    def remember_session(session, *arguments, **options):
        sessions.append(session)
        return connect(session, *arguments, **options)

    async def hung_goodbye(*arguments, **options):
        await asyncio.Event().wait()

    monkeypatch.setattr(aiohttp.ClientSession, "ws_connect", remember_session)
    with running(echo(server), tmp_path / "a"):
        server.until(server.is_listening)
        monkeypatch.setattr(aiohttp.http.WebSocketWriter, "close", hung_goodbye)
    assert {session.closed for session in sessions} == {True}


@only("slack", "discord")
def test_a_stop_just_before_the_goodbye_still_releases_the_socket(server, tmp_path, monkeypatch):
    import aiohttp

    close = aiohttp.ClientWebSocketResponse.close
    sockets = []

    async def cancelled_once(socket, **options):
        if not sockets:
            asyncio.current_task().cancel()
        sockets.append(socket)
        return await close(socket, **options)

    with running(echo(server), tmp_path / "a"):
        server.until(server.is_listening)
        ask(server, server.chat(1), "one")
        monkeypatch.setattr(aiohttp.ClientWebSocketResponse, "close", cancelled_once)
    assert {socket.closed for socket in sockets} == {True}


@only("discord")
def test_discord_learns_of_the_socket_that_its_library_opens(server, tmp_path, monkeypatch):
    from actonce.channels.discord.client import Gateway

    track = Gateway._track_socket
    sockets = []

    def remember_socket(gateway, socket):
        sockets.append(socket)
        track(gateway, socket)

    monkeypatch.setattr(Gateway, "_track_socket", remember_socket)
    with running(echo(server), tmp_path / "a"):
        server.until(server.is_listening)
    assert {socket.open for socket in sockets} == {False}


@only("slack", "discord")
def test_live_messages_pass_if_the_history_is_closed(server, tmp_path, caplog):
    server.history_status = 403
    with running(echo(server), tmp_path / "a"):
        server.until(server.is_listening)
        ask(server, server.chat(1), "one")
    assert "Let the bot read its history" in caplog.text


@only("discord")
def test_discord_finds_missed_mentions_in_a_channel_that_it_never_heard(server, tmp_path):
    with running(echo(server), tmp_path / "a"):
        server.until(server.is_listening)
        ask(server, "101", "one")
        ask(server, "101", "two")
    server.say("51", "chatter")
    asked = server.say("51", "<@4242> missed")
    with running(echo(server), tmp_path / "a"):
        server.until(lambda: server.texts("51"))
        server.say("51", "chatter")
        ask(server, "51", "<@4242> live")
    assert said(server, "51") == ["missed", "live"]
    assert server.posts[2].arguments["message_reference"]["message_id"] == asked


@only("discord")
def test_discord_starts_no_session_near_the_daily_limit(server, tmp_path, caplog):
    server.starts_remaining = 50
    with running(echo(server), tmp_path / "a"):
        server.until(lambda: server.limit_checks >= 3)
    assert server.sessions == []
    assert "only 50 more sessions" in caplog.text


def test_an_agent_with_a_channel_is_simulated_without_its_service(server, tmp_path):
    (tmp_path / "bot.py").write_text(
        f"""
from actonce import Agent
from actonce.channels.{server.name} import {server.name.title()}

agent = Agent("bot")
channel = {server.name.title()}(agent, **{server.options!r})

@channel.on_message
async def answer(ctx, message):
    ctx.conversation.list("history").append(message["text"])
    await channel.reply(ctx, message, "word " * 1000)
"""
    )
    faults, make_agent, _ = scenario(Order(target=f"{tmp_path}/bot.py:agent", seconds=6.0, tasks=3))
    outcome = run_seed(1, faults, make_agent)
    assert (outcome.violations, outcome.errors) == ([], {})
    assert outcome.posts
    assert server.requests == 0
