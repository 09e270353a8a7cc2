"""Which updates become tasks: `allow=`, notices, new types of content, and Telegram's kinds of chat."""

import pytest
from tests.agents import new_agent
from tests.docs.pages import DOCS
from tests.runtime.channels.bots import ask, echo, only, running, said

from actonce import ConfigError
from actonce.channels import Message
from actonce.cli.show import status_lines

pytestmark = pytest.mark.slow


def ignored(client, server):
    counts = client.status()["ignored"].get(server.name, {})
    return {reason: count for reason, count in counts.items() if reason != "from a bot"}


def test_only_allowed_senders_and_chats_get_a_task(server, tmp_path, caplog):
    private, shared = server.chat(1), server.chat(2)
    with running(echo(server, allow=[server.user, shared]), tmp_path / "a") as client:
        server.until(server.is_listening)
        refused = [server.say(private, "no", user=server.stranger) for _ in range(2)]
        ask(server, private, "one")
        ask(server, shared, "two", user=server.stranger)
        assert ignored(client, server) == {"not allowed": 2}
        assert any("2 not allowed" in line for line in status_lines(client.status()))
        tasks = {row["task"] for row in client.tasks()}
    assert len(server.posts) == 2
    assert tasks.isdisjoint(f"{server.name}/{server.key(private, one)}" for one in refused)
    assert caplog.text.count(f"refused sender '{server.stranger}' in chat '{private}'") == 1


@only("telegram")
def test_a_predicate_that_fails_refuses(server, tmp_path, caplog):
    with running(echo(server, allow=lambda message: int(message.text)), tmp_path / "a"):
        server.say("101", "zero")
        server.say("101", "0")
        ask(server, "101", "1")
    assert said(server, "101") == ["1"]
    assert "allow= failed" in caplog.text


async def always(message):
    return True


def test_an_allow_that_cannot_work_is_refused(server):
    for allow in ("@ann", "8,9", [None], True, "", always):
        with pytest.raises(ConfigError, match="allow"):
            server.declare(new_agent("bot"), allow=allow)


def test_a_channel_that_receives_needs_allow(server):
    agent = new_agent("bot")
    channel = server.declare(agent, allow=None)
    assert channel.name in agent.sinks  # it can send
    with pytest.raises(ConfigError, match=r'allow=\[ID\].*allow="anyone"'):
        channel.on_message(always)
    assert not agent.tasks


UPDATES = {
    "telegram": ({"pinned_message": {}}, "notice pinned_message", {"hologram": {}}, {"date": "now"}),
    "slack": ({"subtype": "channel_join"}, "notice channel_join", {"subtype": "hologram"}, {"thread_ts": 7}),
    "discord": ({"type": 6}, "notice 6", {"type": 99}, {"content": 7}),
}


def test_an_update_is_a_task_a_dead_letter_or_counted(server, tmp_path):
    notice, reason, unknown, malformed = UPDATES[server.name]
    chat = server.chat(1)
    with running(echo(server), tmp_path / "a") as client:
        server.until(server.is_listening)
        for fields in (notice, unknown, malformed):
            server.say(chat, "", **fields)
        ask(server, chat, "last")
        assert ignored(client, server) == {reason: 1}
        assert sum("malformed" in row["task"] for row in client.tasks()) == 1
    assert server.texts() == [f"{chat} ", f"{chat} last"]


def paragraph(text):
    return {"type": "paragraph", "text": text}


@only("telegram")
def test_telegram_structured_messages_have_their_words(server, tmp_path):
    blocks = [
        paragraph(["Where is ", {"type": "bold", "text": "my "}, {"type": "url", "text": "order", "url": "http://a"}]),
        {"type": "list", "items": [{"label": "1.", "blocks": [paragraph("tea")]}]},
        {"type": "table", "cells": [[{"text": "a", "align": "left"}, {}, {"text": "b"}]]},
        {"type": "new", "pages": [paragraph("more")]},
    ]
    with running(echo(server), tmp_path / "a"):
        server.say("101", None, rich_message={"blocks": blocks})
        server.say("101", None, checklist={"title": "Buy", "tasks": [{"id": 1, "text": "milk"}]})
        server.say("101", None, web_app_data={"data": "form", "button_text": "Send"})
        ask(server, "101", "last")
    rich = "101 Where is my order (http://a)\n1. tea\na |  | b\nmore"
    assert server.texts() == [rich, "101 Buy\nmilk", "101 form", "101 last"]


@only("telegram")
@pytest.mark.parametrize(
    ("chat", "notice"), [("-5", {"migrate_to_chat_id": -1005}), ("-1005", {"migrate_from_chat_id": -5})]
)
def test_a_supergroup_keeps_its_replies_its_conversation_and_its_access(server, tmp_path, chat, notice):
    server.supergroups["-5"] = "-1005"
    server.say("-5", "one")
    server.say(chat, None, **notice)
    with running(echo(server, allow=-5), tmp_path / "a"):
        ask(server, "-1005", "two")
    with running(echo(server, allow=-5), tmp_path / "a"):
        ask(server, "-1005", "three")
    assert server.texts("-1005") == ["-5 one", "-5 two", "-5 three"]
    assert "reply_parameters" not in server.posts[0].arguments


@only("telegram")
def test_each_person_who_writes_to_a_telegram_channel_has_a_conversation(server, tmp_path):
    with running(echo(server), tmp_path / "a"):
        for user in (11, 12):
            ask(server, "-207", f"from{user}", direct_messages_topic={"topic_id": user})
    assert server.texts() == ["-207:direct:11 from11", "-207:direct:12 from12"]
    assert [post.arguments["direct_messages_topic_id"] for post in server.posts] == [11, 12]


@only("discord")
def test_discord_takes_its_own_role_as_a_mention_and_reads_forwards(server, tmp_path, caplog):
    forward = {
        "type": 0,
        "content": "forwarded",
        "embeds": [],
        "attachments": [],
        "timestamp": None,
        "edited_timestamp": None,
    }
    with running(echo(server), tmp_path / "a") as client:
        server.until(server.is_listening)
        server.say("51", "<@&61> no", mention_roles=["61"])
        server.say("51", "", mention_roles=["60"])
        ask(server, "51", "<@&60> yes", mention_roles=["60"])
        server.say("101", "", message_snapshots=[{"message": forward}])
        ask(server, "101", "last")
        assert ignored(client, server) == {"no mention": 1, "role mention without content": 1}
    assert said(server, None) == ["yes", "forwarded", "last"]
    assert "message_content=True" in caplog.text


def recorder(server, heard):
    agent = new_agent("bot")

    @server.declare(agent).on_message(interrupt=["stop", "/stop"])
    async def record(ctx, message: Message):
        heard.append(message)

    return agent


def hear(server, heard, chat, text, **fields):
    server.say(chat, text, **fields)
    return server.poll(lambda: heard).pop()


MENTIONS = {
    "telegram": (["/stop@Our_Bot", "@our_bot, stop"], ["/stop@our_bot2", "@ann stop"]),
    "slack": (["<@UBOT> stop", "Stop <@UBOT|bot>!"], ["<@UANN> stop"]),
    "discord": (["<@4242> stop", "<@!4242> /stop"], ["<@8> stop"]),
}


def test_a_stop_word_may_mention_the_bot_and_nobody_else(server, tmp_path):
    ours, others = MENTIONS[server.name]
    heard = []
    with running(recorder(server, heard), tmp_path / "a"):
        server.until(server.is_listening)
        messages = [hear(server, heard, server.chat(1), text) for text in (*ours, *others)]
    assert [message.text for message in messages if "stopped" in message.raw] == ours


@only("telegram")
def test_a_labelled_link_keeps_its_url(server, tmp_path):
    links = [{"type": "text_link", "offset": at, "length": 1, "url": f"http://{at}"} for at in (3, 6)]
    heard = []
    with running(recorder(server, heard), tmp_path / "a"):
        text = hear(server, heard, "101", "😀 a, b.", entities=links)
        caption = hear(server, heard, "101", None, caption="😀 a, b.", caption_entities=links)
    assert text.text == caption.text == "😀 a (http://3), b (http://6)."


@only("telegram")
def test_all_of_the_answer_to_an_ephemeral_command_is_private(server, tmp_path):
    command = {"message_id": 0, "ephemeral_message_id": 1}
    with running(echo(server), tmp_path / "a"):
        ask(server, "-1005", "long " * 1000 + "one", **command)
        server.faults.append(server.blocked())  # as for a reply that is too late
        ask(server, "-1005", "two", user="9", is_topic_message=True, message_thread_id=4, **command)
    sent = [post.arguments for post in server.posts]
    assert [one["ephemeral_message_parameters"]["receiver_user_id"] for one in sent] == [8, 8, 9]
    assert [one.get("reply_parameters") for one in sent] == [{"ephemeral_message_id": 1}] * 2 + [None]
    assert (sent[2]["text"], sent[2]["message_thread_id"]) == ("-1005:private:9:4 two", 4)


@only("slack")
@pytest.mark.parametrize("starts_max", [1, 1000])
def test_slack_gives_forwards_and_the_start_of_a_thread(server, tmp_path, monkeypatch, starts_max):
    monkeypatch.setattr("actonce.channels.slack.source.STARTS_MAX", starts_max)
    shared = {"is_share": True, "text": "a &amp; <http://b|c>", "fallback": "Ann: a", "files": [{"id": "F1"}]}
    alert = {"title": "Down", "fields": [{"title": "Host", "value": "db"}]}
    heard = []
    with running(recorder(server, heard), tmp_path / "a"):
        server.until(server.is_listening)
        forward = hear(server, heard, "C1", "<@UBOT> look", attachments=[shared, {"text": "a preview"}])
        threads = [forward.id, server.say("C1", "", bot=True, attachments=[alert]), forward.id]
        starts = [hear(server, heard, "C1", "<@UBOT> why?", thread_ts=one).thread_start for one in threads]
    assert (forward.text, forward.thread_start) == ("<@UBOT> look\na & <http://b|c>", None)
    assert [start.text for start in starts] == [forward.text, "Down\nHost\ndb", forward.text]
    assert [one.id for one in (*forward.attachments, *starts[0].attachments)] == ["F1", "F1"]


@only("discord")
def test_allowing_a_discord_channel_allows_its_threads(server, tmp_path):
    server.start_thread("70", "51")
    with running(echo(server, allow="51"), tmp_path / "a") as client:
        server.until(server.is_listening)
        server.start_thread("71", "51")
        server.start_thread("72", "52")
        server.say("72", "<@4242> no")
        ask(server, "70", "<@4242> old")
        ask(server, "71", "<@4242> new")
        assert ignored(client, server) == {"not allowed": 1}


def test_the_guide_names_the_settings_that_are_off_by_default():
    guide = (DOCS / "howto" / "channels.md").read_text()
    for step in (
        "Messages Tab",
        "Send Messages in Threads",
        "Interactivity",
        "files:read",
        "message.thread or message.id",
    ):
        assert step in guide
