"""Real clients that choose the ids of their chats, with one user token."""

import asyncio
import json

import httpx
import pytest
from tests.agents import new_agent
from tests.integrations.node_pages import find_node, run_script
from tests.marks import require

from actonce import Replica

pytestmark = [pytest.mark.slow, pytest.mark.anyio]


async def reply(ctx, message):
    said = ctx.conversation.list("said")
    said.append(message["text"])
    return f"{message['user']}: {' '.join(said)}"


async def test_each_client_begins_chats_of_its_own_and_finds_them_in_the_list(tmp_path):
    node = find_node()
    openai = require("openai")
    require("ag_ui")
    agent = new_agent("shop")
    agent.task("reply")(reply)
    agent.chat("reply")
    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", secret=b"s" * 64, new=True) as replica:
        await replica.settled()
        origin = f"http://{replica.address}"
        token = await replica.user_token("reply", "ada")
        async with run_script(node, "own_threads.cjs", origin, token) as script:
            chats = json.loads(await asyncio.wait_for(script.stdout.readline(), 90))
        async with httpx.AsyncClient(trust_env=False, timeout=60) as http:
            client = openai.AsyncOpenAI(base_url=f"{origin}/v1", api_key=token)
            answer = await client.chat.completions.create(
                model="reply", messages=[{"role": "user", "content": "d"}], user=chats[0][0]
            )
            await client.close()
            listed = await http.get(f"{origin}/chat/reply", headers={"authorization": f"Bearer {token}"})
    assert [text for _, text in chats] == ["ada: a b", "ada: c"] * 2
    assert answer.choices[0].message.content == "ada: a b d"
    expected = [(chats[number][0], title) for number, title in ((0, "a"), (3, "c"), (2, "a"), (1, "c"))]
    assert [(chat["id"], chat["title"]) for chat in listed.json()["chats"]] == expected
