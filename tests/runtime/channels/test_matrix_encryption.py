"""Nothing is sent in clear text into an encrypted Matrix room."""

from contextlib import aclosing

import pytest
from tests.agents import new_agent
from tests.runtime.channels.scripted import http, scripted, using_sink

from actonce.core.sink import RecipientRefused
from actonce.errors import SinkRefused
from actonce.matrix import Matrix
from actonce.sinks.sink import no_gate

pytestmark = pytest.mark.anyio
ROOM = "!room:here"


def accept(asked):
    return http(200, {"event_id": "$sent", "content_uri": "mxc://here/new"})


def encrypted(asked):
    return http(200, {"algorithm": "m.megolm.v1.aes-sha2"})


@pytest.mark.parametrize("post", [{"text": "4711"}, {"file": {"name": "code.txt", "content": b"4711"}}])
async def test_a_channel_stops_posting_once_the_room_is_encrypted(post):
    async with scripted(accept) as server, aclosing(Matrix(new_agent("bot"), server.url, "token").sink) as sink:
        assert await sink.publish({"chat": ROOM, **post}, "t/1", 0, no_gate) == {"chat": ROOM, "id": "$sent"}
        server.asked.clear()
        server.encryption = encrypted
        with pytest.raises(RecipientRefused, match="is encrypted"):
            await sink.publish({"chat": ROOM, **post}, "t/2", 0, no_gate)
        assert server.asked == []


async def test_a_sink_sends_only_encrypted_events_into_an_encrypted_room():
    async with scripted(accept) as server, using_sink(server.url, room=ROOM) as sink:
        server.encryption = encrypted
        with pytest.raises(RecipientRefused, match="is encrypted"):
            await sink.publish({"text": "4711"}, "t/1", 0, no_gate)
        await sink.publish({"type": "m.room.encrypted", "content": {"ciphertext": "x"}}, "t/2", 0, no_gate)
        assert [asked.body["ciphertext"] for asked in server.asked] == ["x"]


@pytest.mark.parametrize("answer", [http(502, b"down"), http(429, {}), None], ids=["down", "limit", "silent"])
async def test_a_post_is_tried_later_if_the_server_does_not_tell(answer):
    async with scripted(accept) as server, using_sink(server.url, room=ROOM, timeout_s=0.2) as sink:
        server.encryption = lambda asked: answer
        with pytest.raises(SinkRefused) as refused:
            await sink.publish({"text": "4711"}, "t/1", 0, no_gate)
        assert not refused.value.permanent
        assert server.asked == []
