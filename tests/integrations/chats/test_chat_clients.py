"""The official OpenAI and AG-UI clients chat with three real replicas, of which some are killed."""

import asyncio
import json
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from tests.integrations.node_pages import find_node, run_script
from tests.marks import require

from actonce.lab.mesh import Mesh
from actonce.lab.processes import Network
from actonce.server.http.chats.conversation import UNDISCLOSED
from actonce.server.http.chats.messages import RESTART_NOTICE

pytestmark = [pytest.mark.slow, pytest.mark.anyio]
HERE = Path(__file__).parent
WAIT_S = 90


@pytest.fixture
async def mesh(tmp_path):
    async with Mesh(tmp_path, Network.local(3), f"{HERE}/chat_agent.py:agent", {"CHAT_FOLDER": str(tmp_path)}) as mesh:
        yield mesh


async def turns(replica):
    return (await replica.get("/chat/reply/ada"))["turns"]


async def by_rank(mesh):
    """The conversation's owner, its successor, and the third replica."""
    first = mesh.replicas[0]
    story = await first.get(f"/explain/{(await turns(first))[0]['task']}")
    return [mesh.named(name) for name in story["rank"]]


async def kill(mesh, replica):
    (mesh.folder / "ada").touch()
    await replica.child.akill()


async def test_the_openai_client(mesh):
    openai = require("openai")
    http = openai.DefaultAsyncHttpxClient(trust_env=False)
    mesh.stack.push_async_callback(http.aclose)

    def client(replica):
        return openai.AsyncOpenAI(
            base_url=f"http://{replica.address}/v1", api_key="x", http_client=http, timeout=WAIT_S
        )

    async def create(replica, text, key="", model="reply", **options):
        messages = [{"role": "user", "content": text}]
        return await client(replica).chat.completions.create(
            model=model, user="ada", messages=messages, extra_headers={"Idempotency-Key": key}, **options
        )

    async def say(replica, text, key):
        return (await create(replica, text, key)).choices[0].message.content

    async def rest(stream):
        return "".join([chunk.choices[0].delta.content or "" async for chunk in stream if chunk.choices])

    assert [await say(replica, "hi", "1") for replica in mesh.replicas] == ["hi"] * 3
    owner, successor, third = await by_rank(mesh)
    assert [model.id async for model in client(third).models.list()] == ["reply"]

    streams = [await create(replica, "refund", "2", stream=True) for replica in (owner, third)]
    for stream in streams:
        await anext(stream)
        assert (await anext(stream)).choices[0].delta.content == f"This is {owner.name}."
    await kill(mesh, owner)
    with pytest.raises(openai.APIConnectionError):
        await rest(streams[0])
    question = await say(third, "refund", "2")
    assert question.startswith(f'This is {successor.name}.\n\nRun refund with {{"euros": 5}}?')
    assert await rest(streams[1]) == RESTART_NOTICE + question

    mesh.start(owner)
    await mesh.until_whole()
    await kill(mesh, successor)
    assert await say(owner, "refund", "2") == question
    approved = await create(third, "yes", "3", stream=True, stream_options={"include_usage": True})
    assert await rest(approved) == await say(owner, "yes", "3") == "Refunded: True"
    assert await say(third, "bye", "4") == "hi refund bye"

    with pytest.raises(openai.InternalServerError, match=UNDISCLOSED):
        await create(third, "fail")
    with pytest.raises(openai.APIError, match=UNDISCLOSED):
        await rest(await create(third, "fail", stream=True))
    with pytest.raises(openai.NotFoundError) as unknown:
        await create(third, "hi", model="other")
    assert unknown.value.code == "model_not_found"
    assert [turn["text"] for turn in await turns(owner)] == ["hi", "refund", "bye", "fail", "fail"]


@pytest.fixture
def node():
    return find_node()


class Page:
    """A process of `node_clients/agui_runs.cjs`."""

    def __init__(self, process):
        self.process = process

    def start(self, replica, run_id, **run):
        line = json.dumps({"url": f"http://{replica.address}/ag-ui/reply", "runId": run_id, **run})
        self.process.stdin.write(line.encode() + b"\n")

    async def read(self):
        return json.loads(await asyncio.wait_for(self.process.stdout.readline(), WAIT_S))

    async def end(self):
        while "messages" not in (line := await self.read()):
            pass
        shown = [one.get("content") or one["toolCalls"][0]["function"] for one in line["messages"]]
        return line | {"messages": shown}

    async def run(self, replica, run_id, **run):
        self.start(replica, run_id, **run)
        return await self.end()


@asynccontextmanager
async def open_page(node):
    async with run_script(node, "agui_runs.cjs", "ada") as process:
        yield Page(process)


async def test_the_ag_ui_client(node, mesh):
    async with open_page(node) as page, open_page(node) as twin:
        for one, replica in zip((page, twin), mesh.replicas, strict=False):
            assert await one.run(replica, "1", text="hi") == {"outcome": {"type": "success"}, "messages": ["hi", "hi"]}
        owner, successor, third = await by_rank(mesh)

        for one, replica in ((page, third), (twin, owner)):
            one.start(replica, "2", text="refund")
            assert await one.read() == {"delta": f"This is {owner.name}."}
        await kill(mesh, owner)
        asked = await page.end()
        call = {"name": "refund", "arguments": '{"euros": 5}'}
        assert asked["messages"] == ["hi", "hi", "refund", f"This is {successor.name}.", call]
        assert "thrown" in await twin.end()
        assert await twin.run(successor, "2") == asked

        mesh.start(owner)
        await mesh.until_whole()
        await kill(mesh, successor)
        async with open_page(node) as reloaded:
            assert await reloaded.run(owner, "reload") == asked
        (interrupt,) = asked["outcome"]["interrupts"]
        resume = [{"interruptId": interrupt["id"], "status": "resolved", "payload": {"approved": True}}]
        for replica in (third, owner):
            done = await page.run(replica, "3", resume=resume)
            assert done == {"outcome": {"type": "success"}, "messages": [*asked["messages"], "paid", "Refunded: True"]}
        assert (await page.run(third, "4", text="fail"))["error"] == UNDISCLOSED
    assert [turn["text"] for turn in await turns(owner)] == ["hi", "refund", "fail"]
