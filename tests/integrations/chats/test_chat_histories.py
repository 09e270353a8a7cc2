"""Two people use `web_bot.py` on three real replicas, through `openai`, `ai` and `@ag-ui/client` at their defaults."""

import asyncio
import json
from contextlib import AsyncExitStack, suppress
from pathlib import Path

import pytest
from tests.integrations.model_server import WAIT_S, ModelServer, call_tools, say
from tests.integrations.node_pages import find_node, run_script
from tests.marks import others_soak, require

from actonce.lab.mesh import Mesh
from actonce.lab.processes import Network

pytestmark = [pytest.mark.slow, pytest.mark.anyio]
BOT = Path(__file__).parents[3] / "runtime/examples/integrations/web_bot.py"
IMAGE = "data:image/png;base64,AA=="


def script(request):
    last = request["messages"][-1]
    if last["role"] == "tool":
        return say(f"It is {last['content']}.")
    match str(last["content"]).partition("\n\n(Sent on")[0].split():
        case ["buy", item]:
            return call_tools(("buy", {"item": item}))
        case ["remind", text]:
            return call_tools(("remind", {"text": text, "in_minutes": 0.05}))
    heard = ", ".join(str(one["content"]) for one in request["messages"] if one["role"] == "user")
    return say("Heard: " + heard.partition("\n\n(Sent on")[0])


class NodePage:
    def __init__(self, process):
        self.process = process

    def drop(self):
        self.process.stdin.write(b'{"action": "drop"}\n')

    async def do(self, replica, action, text=None):
        line = json.dumps({"address": replica.address, "action": action, "text": text})
        self.process.stdin.write(line.encode() + b"\n")
        return json.loads(await asyncio.wait_for(self.process.stdout.readline(), WAIT_S))


class OpenAiPage:
    """It reconnects by regenerating."""

    def __init__(self, openai):
        self.openai = openai
        self.messages = []

    def drop(self):
        self.reading.cancel()

    async def do(self, replica, action, text="yes"):
        if action in ("edit", "regenerate", "reconnect"):
            *self.messages, asked, _ = self.messages
            text = text if action == "edit" else asked["content"]
        content = [{"type": "image_url", "image_url": {"url": text}}] if action == "attach" else text
        self.messages += [{"role": "user", "content": content}, {"role": "assistant", "content": ""}]
        self.reading = asyncio.create_task(self.read(replica))
        with suppress(asyncio.CancelledError, self.openai.APIConnectionError):
            await self.reading
        return [str(one["content"]) for one in self.messages]

    async def read(self, replica):
        http = self.openai.DefaultAsyncHttpxClient(trust_env=False)
        url = f"http://{replica.address}/v1"
        async with self.openai.AsyncOpenAI(base_url=url, api_key="x", http_client=http, max_retries=0) as client:
            stream = await client.chat.completions.create(model="reply", messages=self.messages[:-1], stream=True)
            async for chunk in stream:
                self.messages[-1]["content"] += chunk.choices[0].delta.content or ""


@pytest.mark.parametrize("library", others_soak(["openai", "ai", "@ag-ui/client"], but=["ai"]))
async def test_nothing_is_doubled_or_shared(library, tmp_path, monkeypatch):
    openai = require("openai")
    monkeypatch.chdir(tmp_path)
    async with AsyncExitStack() as stack:

        async def open_page(name):
            if library == "openai":
                return OpenAiPage(openai)
            return NodePage(await stack.enter_async_context(run_script(find_node(), "chat.cjs", library, name)))

        ada, bob = await open_page("ada"), await open_page("bob")
        model = stack.enter_context(ModelServer(script))
        environment = model.environment() | {"MODEL": "scripted"}
        mesh = await stack.enter_async_context(Mesh(tmp_path, Network.local(3), f"{BOT}:agent", environment))
        await talk(mesh, ada, bob)
        await lose_the_connection(mesh, model, ada, stops=library == "openai")
        await be_reminded(mesh, ada)
        await kill_after_an_order(mesh, model, ada, bob)
    orders = (tmp_path / "orders.jsonl").read_text()
    assert [orders.count(f'"{item}"') for item in ("tea", "milk", "jam")] == [1, 1, 1]


async def until_a_task(mesh, query):
    async def all_know_one():
        return all([await replica.get(f"/tasks?{query}") for replica in mesh.replicas])

    await mesh.until(query, all_know_one)


async def talk(mesh, ada, bob):
    a, b, c = mesh.replicas
    await asyncio.gather(ada.do(a, "say", "buy tea"), bob.do(b, "say", "buy tea"))
    assert "It is done." in (await ada.do(c, "approve"))[-1]
    assert "It is done." in (await ada.do(b, "regenerate"))[-1]
    for number in range(10):
        await ada.do(mesh.replicas[number % 3], "say", f"ada{number}")
    edited = await ada.do(b, "edit", "edited")
    assert "ada0, ada1, ada2, ada3, ada4, ada5, ada6, ada7, ada8, edited" in edited[-1]
    assert await ada.do(c, "regenerate") == edited
    assert f"'image_url': {{'url': '{IMAGE}'}}" in (await ada.do(a, "attach", IMAGE))[-1]


async def lose_the_connection(mesh, model, ada, *, stops):
    a, b, c = mesh.replicas
    hold = model.hold("model 1")
    sending = asyncio.create_task(ada.do(a, "say", "buy milk"))
    await asyncio.to_thread(hold.wait)
    ada.drop()
    await sending
    if stops:
        await until_a_task(mesh, "state=cancelled")
    hold.release()
    await ada.do(b, "reconnect")
    assert "It is done." in (await ada.do(c, "approve"))[-1]


async def be_reminded(mesh, ada):
    a, b, c = mesh.replicas
    await ada.do(a, "say", "remind stretch")
    await until_a_task(mesh, "kind=remind&state=done")
    assert (await ada.do(b, "say", "hi"))[-1].startswith("Reminder: stretch\n\nHeard")
    assert (await ada.do(c, "say", "hi"))[-1].startswith("Heard")


async def kill_after_an_order(mesh, model, ada, bob):
    first = mesh.replicas[0]
    await ada.do(first, "say", "buy jam")
    owner = mesh.named((await first.get("/tasks?limit=1"))[0]["claimed_by"])
    other = next(replica for replica in mesh.replicas if replica is not owner)
    hold = model.hold("model 2")
    approving = asyncio.create_task(ada.do(owner, "approve"))
    await asyncio.to_thread(hold.wait)
    await owner.child.akill()
    hold.release()
    await approving
    assert "It is done." in (await ada.do(other, "reconnect"))[-1]
    screen = " ".join(await bob.do(other, "reconnect"))
    assert "buy tea" in screen
    assert not any(word in screen for word in ("ada0", "done", "jam", "stretch"))
