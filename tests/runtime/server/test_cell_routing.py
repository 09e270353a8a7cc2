"""Embedded replicas, clients and OpenAI's client reach both cells, with a secret and a real NATS server."""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import dataclass

import pytest
from tests.agents import new_agent
from tests.nats_cluster import NatsCluster
from tests.simulation.cells.chatting import MOVING, STAYING

from actonce import Client, Replica, StreamReset, SyncClient
from actonce.cli.splitting import open_split
from actonce.core.http_protocol import http_token
from actonce.lab.processes import free_port
from actonce.server.http import forwarding

pytestmark = pytest.mark.slow
SECRET = b"0f3c9a1e5b7d2c4f6a8e0b1d3f5a7c9e"
ADA, BOB, CLEO, DAN = MOVING


@dataclass
class Reply:
    text: str


def make_agent(has_split, was_stopped):
    agent = new_agent("kevin")

    @agent.task("chat", conversation=lambda message: message["chat"])
    async def chat(ctx, message) -> Reply:
        text = message["text"]
        ctx.emit("re: ")
        await has_split.wait()
        if text == "wait":
            text = await ctx.wait_for("go")
        if text == "endless":
            try:
                await asyncio.Event().wait()
            finally:
                was_stopped.set()
        ctx.emit(text)
        return Reply(f"re: {text}")

    agent.chat("chat", stop_on_close=True)
    return agent


def test_callers_reach_both_cells(tmp_path, monkeypatch):
    openai = pytest.importorskip("openai")

    def complete(client, person, text, **more):
        messages = [{"role": "user", "content": text}]
        return client.chat.completions.create(model="chat", user=person, messages=messages, **more)

    async def scenario(url, stack):
        has_split, was_stopped = asyncio.Event(), asyncio.Event()

        async def start(cell):
            options = {"name": cell, "cell": cell, "data": tmp_path / cell, "listen": f"127.0.0.1:{free_port()}"}
            replica = Replica(make_agent(has_split, was_stopped), new=True, secret=SECRET, directory=url, **options)
            await (await stack.enter_async_context(replica)).settled()
            return replica

        home, two = await start("home"), await start("two")
        stock = openai.AsyncOpenAI(base_url=f"http://{home.address}/v1", api_key=http_token(SECRET), max_retries=0)
        await stack.enter_async_context(stock)

        # Open while the split happens
        handle = await home.submit("chat", {"chat": ADA, "text": "hi"})
        events = handle.stream()
        assert await anext(events) == "re: "
        waits = asyncio.gather(handle.result(), anext(events), complete(stock, BOB, "hi"))
        broken = await complete(stock, CLEO, "hi", stream=True)
        sides = [home.address], [two.address]
        async with open_split(*sides, progress=lambda _: None, secret=SECRET, pause_s=10) as split:
            await split.run()
        has_split.set()
        result, reset, completion = await waits
        assert (result, type(reset)) == (Reply("re: hi"), StreamReset)
        assert [event async for event in events] == ["re: ", "hi"]
        assert completion.choices[0].message.content == "re: hi"
        with pytest.raises(openai.APIError, match="has moved"):
            [chunk async for chunk in broken]

        # Embedded
        for person in (ADA, STAYING[0]):
            for replica in (home, two):
                handle = await replica.submit("chat", {"chat": person, "text": "wait"})
                with pytest.raises(TimeoutError):
                    await handle.result(0)
                assert handle.new
                assert await replica.signal(handle.id, "go", "on")
                assert await replica.result(handle.id) == Reply("re: on")
                assert [event async for event in replica.stream(handle.id)][-1] == "on"
        assert (await home.control("halt")).confirmed == ("home", "two")
        await two.control("run")

        # Forwarded, with a conversation token
        user = stock.with_options(api_key=await home.conversation_token("chat", DAN))
        chunks = await complete(user, DAN, "grüß", stream=True)
        assert "".join([chunk.choices[0].delta.content or "" async for chunk in chunks]) == "re: grüß"
        async with await complete(user, DAN, "endless", stream=True) as chunks:
            while not (await anext(chunks)).choices[0].delta.content:
                pass
        await was_stopped.wait()

        # Straight to the cell
        monkeypatch.delattr(forwarding, "_forward")
        async with Client(home.address, secret=SECRET) as client:
            await client.status()
            handle = await client.submit("chat", {"chat": ADA, "text": "hi"}, conversation=ADA)
            assert await handle.result() == {"text": "re: hi"}
        with SyncClient(home.address, secret=SECRET) as blocking:
            blocking.status()
            handle = blocking.submit("chat", {"chat": ADA, "text": "hi"}, conversation=ADA)
            assert await asyncio.to_thread(handle.result) == {"text": "re: hi"}

    async def main(url):
        async with AsyncExitStack() as stack, asyncio.timeout(90):
            await scenario(url, stack)

    with NatsCluster(tmp_path, jetstream=True) as nats:
        asyncio.run(main(nats.url("cells")))
