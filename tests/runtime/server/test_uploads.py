"""Photos of a phone's size, sent with a user token to a real replica at its default settings."""

import asyncio
import base64
import json
import random
from contextlib import AsyncExitStack

import anyio
import httpx
import pytest
from tests.agents import new_agent

from actonce import Replica, Settings
from actonce.core.settings import MIB

pytestmark = [pytest.mark.slow, pytest.mark.anyio]


def message(number, *urls):
    files = [{"type": "file", "mediaType": "image/jpeg", "url": url} for url in urls]
    return {"id": str(number), "role": "user", "parts": [*files, {"type": "text", "text": "look"}]}


async def test_a_chat_goes_on_beyond_the_limits_of_a_request_and_of_a_payload(tmp_path):
    agent = new_agent("shop")
    agent.chat("reply", history="client")
    seen = []

    @agent.task("reply")
    async def reply(ctx, turn):
        parts = [part for one in turn["messages"] if isinstance(one["content"], list) for part in one["content"]]
        seen.append([part["image_url"]["url"] == photo for part in parts if "image_url" in part])
        return "Nice."

    photo = "data:image/jpeg;base64," + base64.b64encode(random.Random(1).randbytes(12 * MIB)).decode()
    async with (
        Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica,
        httpx.AsyncClient(base_url=f"http://{replica.address}", timeout=120, trust_env=False) as client,
    ):
        await replica.settled()
        token = (await client.post("/user-tokens", json={"kind": "reply", "user": "ada"})).json()["token"]
        client.headers.update({"authorization": f"Bearer {token}", "content-type": "application/json"})
        messages = []

        async def send(*urls):
            messages.append(message(len(messages), *urls))
            return await client.post("/ai-sdk/reply", content=json.dumps({"id": "1", "messages": messages}))

        assert "Nice." in (await send(photo, photo)).text
        refused = await send(photo, photo, photo)
        assert (refused.status_code, "--max-chat-files" in refused.json()["errorText"]) == (413, True)
        assert "Nice." in (await send()).text
        assert seen == [[True, True]] * 2


async def test_uploads_queue_for_memory_while_one_user_reads_none_of_their_answers(tmp_path):
    agent = new_agent("shop")
    agent.chat("reply", history="client")

    @agent.task("reply")
    async def reply(ctx, turn):
        return "Nice."

    photo = "data:image/jpeg;base64," + base64.b64encode(random.Random(1).randbytes(6 * MIB)).decode()
    body = json.dumps({"id": "1", "messages": [message(0, photo)]})
    settings = Settings(request_memory_bytes_max=48 * MIB)
    async with (
        Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True, settings=settings) as replica,
        httpx.AsyncClient(base_url=f"http://{replica.address}", timeout=120, trust_env=False) as client,
        AsyncExitStack() as stalled,
    ):
        await replica.settled()

        async def upload(user):
            token = await replica.user_token("reply", user)
            headers = {"authorization": f"Bearer {token}", "content-type": "application/json"}
            assert "Nice." in (await client.post("/ai-sdk/reply", content=body, headers=headers)).text
            assert photo in (await client.get("/ai-sdk/reply/1/messages", headers=headers)).text
            return token

        token = await upload("ada")
        host, _, port = replica.address.rpartition(":")
        read = f"GET /ai-sdk/reply/1/messages HTTP/1.1\r\nHost: {host}\r\nAuthorization: Bearer {token}\r\n\r\n"
        for _ in range(20):
            stream = await stalled.enter_async_context(await anyio.connect_tcp(host, int(port)))
            await stream.send(read.encode())
        await asyncio.gather(*map(upload, ["bob", "cat", "dan"]))
