"""Events that a real replica pushes into the connection of a reader."""

import asyncio
from contextlib import aclosing

import anyio
import httpx
import pytest
from tests.agents import new_agent

from actonce import ActonceError, Client, Replica, StreamReset
from actonce.core.http_protocol import http_token
from actonce.features.streams.readers import StreamReaders
from actonce_transports.listener_http import HttpConnection

pytestmark = pytest.mark.anyio
SECRET = b"s" * 32


class Talk:
    """A turn that emits what the test says, fails at "fail" and ends at "end"."""

    def __init__(self):
        self.words = asyncio.Queue()
        self.pushed = []
        self.agent = new_agent("kevin")

        @self.agent.task("talk", conversation=lambda payload: "ada")
        async def talk(ctx, payload):
            while (word := await self.words.get()) != "end":
                if word == "fail":
                    raise ValueError(word)
                ctx.emit(word)

    def say(self, *words):
        for word in words:
            self.words.put_nowait(word)

    async def until_pushed(self, events):
        self.pushed.clear()
        while True not in self.pushed:
            self.say("hello")
            assert await anext(events) == "hello"


@pytest.fixture
async def talk(tmp_path, monkeypatch):
    talk = Talk()
    push = StreamReaders.push

    def watched(*arguments):
        is_taken = push(*arguments)
        talk.pushed.append(is_taken)
        return is_taken

    monkeypatch.setattr(StreamReaders, "push", watched)
    async with (
        Replica(talk.agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True, secret=SECRET) as talk.replica,
        Client(talk.replica.address, secret=SECRET) as talk.client,
    ):
        talk.handle = await talk.client.submit("talk", None)
        with anyio.fail_after(60):
            yield talk
        talk.say("end")


async def test_pushed_events_keep_their_place_among_large_ones_and_resets(talk):
    async with aclosing(talk.handle.stream()) as events:
        await talk.until_pushed(events)
        talk.say("x" * 200_000, "small")
        assert [await anext(events), await anext(events)] == ["x" * 200_000, "small"]
        await talk.until_pushed(events)
        talk.say("fail")
        assert await anext(events) == StreamReset(2)
        await talk.until_pushed(events)
        talk.say("last", "end")
        assert [event async for event in events] == ["last"]


async def test_nothing_is_pushed_to_a_revoked_token(talk):
    async def as_admin(method, path, body=None):
        async with httpx.AsyncClient(
            headers={"authorization": f"Bearer {http_token(SECRET)}"}, trust_env=False
        ) as http:
            answer = await http.request(method, f"http://{talk.replica.address}{path}", json=body, timeout=60)
        return answer.raise_for_status().json()

    made = await as_admin("POST", "/tokens", {"scopes": ["read"]})
    async with (
        Client(talk.replica.address, token=made["token"]) as user,
        aclosing(user.stream(talk.handle.id)) as events,
    ):
        await talk.until_pushed(events)
        await as_admin("DELETE", f"/tokens/{made['id']}")
        talk.say("private")
        with pytest.raises(ActonceError, match="revoked"):
            await anext(events)


async def test_an_erasure_ends_a_pushed_stream(talk):
    async with aclosing(talk.handle.stream()) as events:
        await talk.until_pushed(events)
        await talk.client.erase_conversation("talk", "ada")
        talk.say("private")
        assert [event async for event in events if not isinstance(event, StreamReset)] == []


async def test_a_reader_that_leaves_disturbs_no_other(talk):
    async with aclosing(talk.handle.stream()) as events:
        await talk.until_pushed(events)
        async with aclosing(talk.handle.stream()) as leaving:
            assert await anext(leaving) == "hello"
        await talk.until_pushed(events)
        talk.say("last", "end")
        assert [event async for event in events] == ["last"]


async def test_a_stream_that_has_ended_leaves_its_connection_for_the_next(talk, monkeypatch):
    opened = []
    made = HttpConnection.connection_made
    monkeypatch.setattr(HttpConnection, "connection_made", lambda *arguments: opened.append(made(*arguments)))
    talk.say("hello", "end")
    for _ in range(3):
        assert [event async for event in talk.handle.stream()] == ["hello"]
    assert opened == []
