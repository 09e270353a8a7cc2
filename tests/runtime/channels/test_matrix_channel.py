"""The `Matrix` channel, on a replica in this process, at a scripted homeserver."""

import asyncio
import json
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from tests.agents import new_agent
from tests.runtime.channels.bots import Operator
from tests.runtime.channels.matrix_server import ALICE, FILE_POST, ME, ROOM, STRANGER, TOKEN, Server, sink_at
from tests.runtime.channels.scripted import http, scripted

from actonce import ConfigError, Replica
from actonce.channels import AttachmentError, File, Message
from actonce.errors import PayloadTooLarge, SinkRefused
from actonce.matrix import Matrix
from actonce.sinks.sink import no_gate

pytestmark = pytest.mark.anyio
NOW_MS = 1_795_255_200_000


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def said(body, content=None, **changes):
    content = {"msgtype": "m.text", "body": body, **(content or {})}
    event = {"type": "m.room.message", "event_id": f"${body}", "sender": ALICE, "origin_server_ts": NOW_MS}
    return event | {"content": content} | changes


def invite(*senders):
    return {"invite_state": {"events": [{"type": "m.room.member", "state_key": ME, "sender": one} for one in senders]}}


async def echo(matrix, ctx, message):
    await matrix.reply(ctx, message, f"[{message.text}]")


@asynccontextmanager
async def running(server, handle=echo, **options):
    async with scripted(server) as at:
        agent = new_agent("bot")
        matrix = Matrix(agent, at.url, TOKEN, **({"allow": "anyone"} | options))

        @matrix.on_message(retention="2h", interrupt="stop")
        async def answer(ctx, message: Message):
            await handle(matrix, ctx, message)

        replica = Replica(agent, name="a", data="data", listen="127.0.0.1:0", new=True)
        async with replica, asyncio.timeout(90):
            with Operator(replica.address) as client:
                yield client


@pytest.mark.slow
async def test_an_event_is_a_task_a_dead_letter_or_counted(caplog):
    ignored = {
        "from a bot": said("beep", {"msgtype": "m.notice"}),
        "edit": said("edit", {"m.relates_to": {"rel_type": "m.replace"}}),
        "encrypted": said("secret", type="m.room.encrypted"),
        "redacted": said("gone") | {"content": {}},
        "too old": said("forgotten", origin_server_ts=NOW_MS - 3 * 3_600_000),
        "notice m.key.verification.request": said("verify", {"msgtype": "m.key.verification.request"}),
        "notice m.reaction": said("like", type="m.reaction"),
        "notice m.room.topic": said("topic", type="m.room.topic", state_key=""),
    }
    bad = [None, said(7), said("late", origin_server_ts="now"), said("x" * 220)]
    reply = said("> <@bot:here> Sure?\n> Well?\n\nyes", {"m.relates_to": {"m.in_reply_to": {}}}, event_id="$r")
    server = Server(*ignored.values(), said("new", type="org.example.hologram"), *bad, reply)
    async with running(server) as client:
        assert await server.texts(2) == ["[new]", "[yes]"]
        assert (await asyncio.to_thread(client.status))["ignored"] == {"matrix": dict.fromkeys(ignored, 1)}
        assert sum("refused:" in row["task"] for row in await asyncio.to_thread(client.tasks)) == len(bad)


@pytest.mark.slow
@pytest.mark.parametrize("is_restart", [False, True])
async def test_allow_governs_messages_and_invitations(is_restart, caplog):
    if is_restart:
        await asyncio.to_thread(Path("a.matrix-position").write_text, "s0")
    invites = {"!a": invite(ALICE), "!open": invite(STRANGER), "!s": invite(STRANGER), "!t": invite(ALICE, STRANGER)}
    server = Server(said("no", sender=STRANGER, former_chat="!open"), said("yes"), invites=invites)
    async with running(server, allow=[ALICE, "!open"]) as client:
        assert await server.texts(1) == ["[yes]"]
        assert (await asyncio.to_thread(client.status))["ignored"] == {"matrix": {"not allowed": 3}}
    assert set(server.joined) == {"!a", "!open"}
    assert f"refused sender '{STRANGER}' in chat '!s'" in caplog.text
    assert "anyone" not in caplog.text


@pytest.mark.slow
async def test_files_come_and_go_and_a_bad_one_is_an_error():
    async def send_back(matrix, ctx, message):
        (attachment,) = message.attachments
        try:
            content = await matrix.download(ctx, attachment, bytes_max=int(message.text or 100))
        except AttachmentError as error:
            await matrix.reply(ctx, message, str(error))
        else:
            await matrix.reply(ctx, message, attachment.kind, files=[File(attachment.name, content)])

    server = Server(
        said("3", {"filename": "big", "url": "mxc://here/photo"}),
        said("gone", {"url": "mxc://here/gone"}),
        said("odd", {"url": "mxc://../config"}),
        said("cat.png", {"msgtype": "m.image", "url": "mxc://here/photo"}),
    )
    async with running(server, send_back):
        assert await server.texts(4) == [
            "the file is larger than the limit of 3 bytes",
            "the file 'gone' cannot be downloaded: status 404",
            "the file 'odd' cannot be downloaded: it is encrypted, or not stored at a homeserver",
            "image",
        ]
        sent = await server.sent.get()
    assert (sent["msgtype"], sent["body"], sent["url"]) == ("m.image", "cat.png", "mxc://here/new")
    assert server.uploads == [b"pixels"]


@pytest.mark.slow
async def test_a_turn_types_and_answers_with_markdown_in_its_thread():
    server = Server(said("hi", {"m.relates_to": {"rel_type": "m.thread", "event_id": "$root"}}))
    may_answer = asyncio.Event()
    loop = asyncio.get_running_loop()

    async def think(matrix, ctx, message):
        await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(may_answer.wait(), loop))
        await matrix.reply(ctx, message, "- **a** < [b](https://c.example)\n- @room", markdown=True)
        await matrix.reply(ctx, message, "😀" * 10_000, markdown=True)

    async with running(server, think):
        assert await server.typing.get() is True
        may_answer.set()
        first, *parts = [await server.sent.get() for _ in range(3)]
        while await server.typing.get():
            pass
    assert first["body"] == "- a < b (https://c.example)\n- @room"
    assert first["formatted_body"].startswith("<ul><li><b>a</b> &lt; <a")
    assert first["m.mentions"] == {}
    assert first["m.relates_to"]["m.in_reply_to"] == {"event_id": "$hi"}
    assert "".join(part["body"] for part in parts) == "😀" * 10_000
    for part in parts:
        assert part["m.relates_to"]["event_id"] == "$root"
        assert len(json.dumps(part, ensure_ascii=False).encode()) < 60_000


@pytest.mark.slow
async def test_a_link_keeps_its_url_and_a_mention_of_the_bot_stops():
    def linked(label, url, rest):
        return said(label + rest, {"formatted_body": f'<a href="{url}">{label}</a>{rest}'})

    async def tell(matrix, ctx, message):
        await matrix.reply(ctx, message, "stopped" if "stopped" in message.raw else message.text)

    server = Server(
        linked("Our Bot", f"https://matrix.to/#/{ME}", ": stop"),
        linked("Alice", f"https://matrix.to/#/{ALICE}", ": stop"),
        linked("this", "https://a.example/?b&amp;c", " one"),
        linked("https://a.example", "https://a.example", ""),
    )
    async with running(server, tell):
        assert await server.texts(4) == [
            "stopped",
            "Alice: stop",
            "this (https://a.example/?b&c) one",
            "https://a.example",
        ]


REPLACES = {"predecessor": {"room_id": ROOM}}
REPLACED = {"replacement_room": "!new"}


@pytest.mark.slow
async def test_an_upgraded_room_keeps_its_conversation_and_its_access():
    async def tell(matrix, ctx, message):
        await matrix.reply(ctx, message, f"{ctx.conversation.key} {message.text}")

    server = Server(said("moved", REPLACED, type="m.room.tombstone", state_key=""))
    server.state = {(room, "m.room.create"): REPLACES for room in ("!claims", "!new")}
    rooms = {room: {"timeline": {"events": [said(room)]}} for room in ("!claims", "!new")}
    server.syncs["s1"] = {"next_batch": "s2", "rooms": {"join": rooms}}
    async with running(server, tell, allow=ROOM):
        assert await server.texts(1) == [f"{ROOM} !new"]
    assert server.joined == ["!new"]


async def test_a_post_follows_an_upgrade_that_both_rooms_confirm():
    server = Server()
    server.state[ROOM, "m.room.tombstone"] = REPLACED
    async with sink_at(server) as sink:
        with pytest.raises(SinkRefused):
            await sink.publish(FILE_POST, "key", 1, no_gate)
        server.state["!new", "m.room.create"] = REPLACES
        receipt = await sink.publish(FILE_POST, "key", 1, no_gate)
    event = {"event_id": "$sent", "content": server.sent.get_nowait()}
    pages = {  # a read of the other room would fail
        "/joined_rooms": {"joined_rooms": ["!other", ROOM, "!new"]},
        f"/rooms/{ROOM}/messages": {"chunk": []},
        "/rooms/!new/messages": {"chunk": [event]},
    }
    async with sink_at(lambda asked: http(200, pages[asked.path]) if asked.path in pages else server(asked)) as sink:
        assert await sink.locate("key", FILE_POST) == receipt == {"chat": "!new", "id": "$sent"}


@pytest.mark.parametrize(("options", "kind"), [({}, "m.text"), ({"notify": False}, "m.notice")])
async def test_a_text_notifies(options, kind):
    server = Server()
    async with sink_at(server, **options) as sink:
        for markup in (False, True):
            await sink.publish({"chat": ROOM, "text": "a", "markup": markup}, "key", 1, no_gate)
            assert server.sent.get_nowait()["msgtype"] == kind


async def test_a_file_in_doubt_is_found():
    server = Server()
    async with sink_at(server) as sink:
        receipt = await sink.publish(FILE_POST, "key", 1, no_gate)
    event = {"event_id": "$sent", "content": server.sent.get_nowait()}
    async with sink_at(lambda _: http(200, {"user_id": ME, "joined_rooms": [ROOM], "chunk": [event]})) as sink:
        assert await sink.locate("key", FILE_POST) == receipt == {"chat": ROOM, "id": "$sent"}
        assert await sink.locate("other", FILE_POST) is None


@pytest.mark.parametrize(
    ("body", "status", "is_permanent"),
    [
        (FILE_POST, 500, False),
        (FILE_POST, 200, False),
        (FILE_POST, 413, True),
        ({"chat": ROOM, "text": "a"}, 403, True),
    ],
)
async def test_a_refusal_leaves_no_doubt_and_shows_no_token(body, status, is_permanent):
    async with sink_at(lambda asked: http(status, asked.headers["authorization"])) as sink:
        with pytest.raises(SinkRefused) as refused:
            await sink.publish(body, "key", 1, no_gate)
    assert refused.value.permanent == is_permanent
    assert TOKEN not in str(refused.value)


def test_what_cannot_work_is_refused():
    url = "http://127.0.0.1:1"
    matrix = Matrix(new_agent("bot"), url, TOKEN)
    for method in (matrix.ask, matrix.approver):
        with pytest.raises(ConfigError, match="next_message"):
            method(None, ROOM)
    with pytest.raises(PayloadTooLarge, match="HTML"):
        matrix.send(None, ROOM, "<b>a</b>" * 4000, markup=True)
    for allow in ("@alice", "#room:here", f"{ALICE},{ME}"):
        with pytest.raises(ConfigError, match="not an id"):
            Matrix(new_agent("bot"), url, TOKEN, allow=allow)
    with pytest.raises(ConfigError, match="homeserver") as swapped:
        Matrix(new_agent("bot"), TOKEN, url)
    assert TOKEN not in str(swapped.value)
