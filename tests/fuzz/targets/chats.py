"""What chat services send: their responses, and the events that become messages."""

import json
from types import SimpleNamespace

from tests.fuzz.mutation import mutate_json, mutate_response
from tests.fuzz.registry import Refused, target
from tests.fuzz.targets.services import RESPONSES, response

from actonce.channels.access import Access
from actonce.channels.api import Api
from actonce.channels.matrix.homeserver import MatrixError, parse_response
from actonce.channels.matrix.rooms import MatrixRooms, is_joining, list_of, part_of, position_in
from actonce.channels.messages import Message
from actonce.channels.reception import Reception
from actonce.core.errors import SinkError
from actonce.core.values.typed import restore
from actonce.sinks.responses import Response
from actonce_crdt import pack_value

API = Api("http://127.0.0.1:1", service="Chat", tokens=["token"], timeout_s=1, proxy=None, keeps=False)
LIMITED = [
    response({"ok": False, "parameters": {"retry_after": 3}}, 429),
    response({"retry_after": 0.5, "global": True}, 429),
]


@target(seeds=[*RESPONSES, *LIMITED], mutate=mutate_response, share=30)
def chat_response(seed):
    status, headers, content = seed
    try:
        API._check(Response(status=status, headers=headers, content=content), is_json=True)
    except SinkError as error:
        pack_value([str(error), getattr(error, "wait_s", 0)])


MATRIX_EVENTS = [
    {
        "type": "m.room.message",
        "event_id": "$1",
        "sender": "@alice:example.org",
        "origin_server_ts": 1,
        "content": {"msgtype": "m.text", "body": "hi", "m.relates_to": {"rel_type": "m.thread"}},
    },
    {
        "type": "m.room.member",
        "state_key": "@me:a",
        "content": {"membership": "join"},
        "unsigned": {"prev_content": {}},
    },
]
SYNC = {"next_batch": "s1", "retry_after_ms": 1, "rooms": {"join": {"!r:a": {"timeline": {"events": MATRIX_EVENTS}}}}}


async def matrix_rooms():
    return MatrixRooms("http://127.0.0.1:1", "token")


@target(seeds=[response(SYNC)], mutate=mutate_response, refusals=(MatrixError,), fixture=matrix_rooms, share=30)
def matrix_sync(rooms, seed):
    batch = parse_response("sync", *seed)
    for room, news in part_of(part_of(batch, "rooms"), "join").items():
        for event in list_of(part_of(news, "timeline"), "events"):
            is_joining(event, "@me:a")
            pack_value(rooms._message(room, event, "@me:a"))
    position_in(batch)


class Follower:
    """Takes what a live source passes on."""

    is_following = True

    def __init__(self):
        self.is_used = False

    def heard(self, message, acknowledge=None):
        fields = {name: getattr(message, name) for name in Message.__slots__ if name != "raw"}
        restore(fields, Message, what="the message")
        assert 0 <= message.sent_s < 2**40
        assert all(one.name.isprintable() and "/" not in one.name for one in message.attachments)
        self.is_used = True

    def observe_activity(self, place, at_s):
        assert isinstance(place.chat, str)
        assert 0 <= at_s < 2**40
        self.is_used = True

    def start_soon(self, handle, click, *delay):
        assert all(isinstance(one, str) for one in (click.chat, click.message, click.sender, click.data))
        self.is_used = True

    def connected(self, **how):
        self.is_used = True

    def refuse_if_unused(self):
        if not self.is_used:
            raise Refused


def frames(*values):
    return [json.dumps(value).encode() for value in values]


def parsed(data):
    """The libraries parse the JSON before it reaches us."""
    try:
        return json.loads(data)
    except ValueError, RecursionError:
        raise Refused from None


def reception():
    made = Reception(None, name="chat", access=Access("anyone", name="chat", id_pattern=""))
    made.ignore = lambda reason: None
    return made


CLICKS = SimpleNamespace(handle=None)
TELEGRAM = {"message_id": 1, "chat": {"id": 2}, "from": {"id": 3}, "date": 1_700_000_000, "text": "hi"}


@target(
    seeds=frames(
        TELEGRAM,
        {**TELEGRAM, "is_topic_message": True, "message_thread_id": 4, "sender_chat": {"id": 5}},
        {
            **TELEGRAM,
            "text": "",
            "rich_message": {"blocks": [{"cells": [[{"text": ["a"]}]]}, {"photo": [{"file_id": "f"}]}]},
        },
    ),
    mutate=mutate_json,
    share=20,
    needs="actonce.channels.telegram",
)
def telegram_message(data):
    """An exception would block every later update."""
    from actonce.channels.telegram.updates import read_message

    raw = parsed(data)
    message = reception().admit(raw, lambda: read_message(raw, former_chat=None))
    if message is None:
        raise Refused
    Follower().heard(message)


SLACK = {"type": "message", "channel": "C1", "user": "U1", "text": "<@> hi", "ts": "1700000000.1", "thread_ts": "1.1"}


@target(
    seeds=frames(
        {"type": "hello", "num_connections": 2},
        {"envelope_id": "e", "payload": {"event": SLACK}},
        {
            "envelope_id": "e",
            "payload": {
                "type": "block_actions",
                "container": {"channel_id": "C1", "message_ts": "1.1"},
                "user": {"id": "U1"},
                "actions": [{"action_id": "a"}],
            },
        },
    ),
    mutate=mutate_json,
    share=20,
    needs="actonce.channels.slack",
)
async def slack_frame(data):
    from actonce.channels.slack.source import SlackSource

    async def acknowledge(envelope):
        json.dumps(envelope)

    follower = Follower()
    source = SlackSource(API, "token", "app token", reception=reception(), clicks=CLICKS, mentions_only=True)
    await source._on_frame(follower, SimpleNamespace(stale=False, acknowledge=acknowledge), parsed(data))
    follower.refuse_if_unused()


DISCORD = {"type": 0, "id": "1200000000000000000", "channel_id": "2", "author": {"id": "3"}, "content": "hi"}


@target(
    seeds=frames(
        ["READY", {"user": {"id": "1"}}],
        ["GUILD_CREATE", {"channels": [{"id": "2", "last_message_id": "1200000000000000000"}], "threads": []}],
        ["MESSAGE_CREATE", {**DISCORD, "guild_id": "4", "mentions": [{"id": ""}]}],
        ["MESSAGE_CREATE", {**DISCORD, "attachments": [{"id": "1", "filename": "a", "size": 1, "url": "u"}]}],
        [
            "INTERACTION_CREATE",
            {"id": "1", "token": "t", "message": DISCORD, "data": {"custom_id": "a"}, "user": {"id": "3"}},
        ],
    ),
    mutate=mutate_json,
    share=20,
    needs="actonce.channels.discord",
)
def discord_event(data):
    from actonce.channels.discord.source import DiscordSource

    follower = Follower()
    match parsed(data):
        case [name, event]:
            source = DiscordSource(
                API, "token", reception=reception(), clicks=CLICKS, mentions_only=True, reads_content=False
            )
            source._on_event(follower, name, event)
    follower.refuse_if_unused()
