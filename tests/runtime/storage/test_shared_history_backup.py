"""A backup holds the blobs that the turns of a chat share."""

import random

import httpx
import pytest
from tests.agents import new_agent

from actonce import Replica
from actonce.storage.sqlite import maintenance


@pytest.mark.slow
@pytest.mark.anyio
async def test_every_turn_reads_whole_after_a_restore(tmp_path):
    agent = new_agent("shop")
    agent.chat("reply", history="client")
    payloads = {}

    @agent.task("reply")
    async def reply(ctx, message):
        payloads[ctx.task] = message
        return random.Random(message["text"]).randbytes(3000).hex()

    def client(replica):
        return httpx.AsyncClient(base_url=f"http://{replica.address}", trust_env=False, timeout=60)

    messages = []
    async with Replica(agent, name="a", data=tmp_path / "a", listen="127.0.0.1:0", new=True) as a, client(a) as http:
        for number in range(15):
            messages.append({"role": "user", "content": f"turn {number}"})
            body = {"model": "reply", "messages": messages}
            response = await http.post("/v1/chat/completions", json=body, headers={"x-conversation-id": "ada"})
            messages.append(response.json()["choices"][0]["message"])
        made = maintenance.backup(tmp_path / "a", tmp_path / "backup")
    assert made["blobs"] > 15

    maintenance.import_(tmp_path / "b", tmp_path / "backup", agent="shop", replica="b")
    assert maintenance.check(tmp_path / "b")["blobs"] == made["blobs"]
    async with Replica(agent, name="b", data=tmp_path / "b", listen="127.0.0.1:0") as b, client(b) as http:
        restored = {task: (await http.get(f"/explain/{task}")).json()["payload"] for task in payloads}
    assert (restored, len(restored)) == (payloads, 15)
