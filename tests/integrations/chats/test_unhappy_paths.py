"""Stock clients at their defaults act once when a turn fails, is cancelled, times out or is typed past.

Each path runs before and after an action, for each client, streamed or not, with either history, and with or without a
named conversation. The cases share three real replicas and run at once, because the clients pause before a retry.
"""

import asyncio
import json
from contextlib import closing
from itertools import count, product
from pathlib import Path
from typing import NamedTuple

import pytest
from tests.integrations.chats.gateway import Gateway
from tests.integrations.node_pages import find_node, run_script
from tests.marks import require

from actonce.lab.mesh import Mesh
from actonce.lab.processes import Network
from actonce.server.http.chats.conversation import UNDISCLOSED

pytestmark = [pytest.mark.slow, pytest.mark.anyio]
AGENT = f"{Path(__file__).parent}/unhappy_agent.py:agent"
AT_ONCE = 48
CASE_S = 120
DONE = "So. Done."


class Setup(NamedTuple):
    client: str
    history: str
    stream: bool = True
    named: bool = True


class Ending(NamedTuple):
    text: str | None = None
    error: str | None = None
    status: int | None = None


class Clients:
    """Those of `node_clients/calls.cjs`, and "python" for OpenAI's client in Python."""

    def __init__(self, process, openai, http):
        self._process = process
        self._openai = openai
        self._http = http
        self._ids = count()
        self._calls = {}

    async def read_endings(self):
        while line := await self._process.stdout.readline():
            ending = json.loads(line)
            self._calls.pop(ending.pop("id")).put_nowait(Ending(**ending))

    async def call(self, client, **call):
        if client == "python":
            return await self._call_in_python(**call)
        number = next(self._ids)
        self._calls[number] = ending = asyncio.Queue()
        self._process.stdin.write(json.dumps({"id": number, "client": client, **call}).encode() + b"\n")
        return await ending.get()

    async def _call_in_python(self, *, url, kind, headers, messages, stream):
        openai = self._openai
        client = openai.AsyncOpenAI(base_url=f"{url}/v1", api_key="x", default_headers=headers, http_client=self._http)
        try:
            answer = await client.chat.completions.create(model=kind, messages=messages, stream=stream)
            if stream:
                return Ending("".join([chunk.choices[0].delta.content or "" async for chunk in answer]))
            return Ending(answer.choices[0].message.content)
        except openai.APIError as error:
            return Ending(error=str(error), status=getattr(error, "status_code", None))


class Chat:
    """One user of one client. With the agent's history, it sends only its new messages."""

    def __init__(self, mesh, clients, gateway, setup, name):
        self.mesh = mesh
        self.clients = clients
        self.gateway = gateway
        self.setup = setup
        self.name = name
        self.messages = []

    async def say(self, text, **agui):
        client, history, stream, named = self.setup
        place = {"url": self.gateway.url, "kind": history}
        if client == "agui":
            return await self.clients.call(client, **place, thread=self.name, text=text, **agui)
        messages = [*self.messages, {"role": "user", "content": text}]
        headers = {"X-Conversation-Id": self.name} if named else {}
        ending = await self.clients.call(client, **place, headers=headers, messages=messages, stream=stream)
        if history == "client" and ending.text:
            self.messages = [*messages, {"role": "assistant", "content": ending.text}]
        return ending

    def begin(self, script):
        return asyncio.ensure_future(self.say(f"{self.name}: {script}"))

    def lines(self, suffix):
        path = self.mesh.folder / f"{self.name}{suffix}"
        return path.read_text().splitlines() if path.exists() else []

    @property
    def orders(self):
        return len(self.lines(".orders"))

    async def until(self, what, condition):
        await self.mesh.until(what, condition, CASE_S, interval_s=0.1)

    async def held_task(self):
        await self.until("the turn to wait", lambda: self.lines(".task"))
        await self.until("the stream to begin", lambda: self.gateway.has_answer_begun or not self.setup.stream)
        return self.lines(".task")[0]

    async def ask(self, method, path, body=None):
        with closing(self.mesh.replicas[0].new_wire()) as wire:
            return (await wire.ask(method, path, body, limit_s=CASE_S))[1]

    def status(self, expected):
        """A stream has begun with 200 before its error."""
        return None if self.setup.stream else expected


async def fail(chat, has_acted):
    ending = await chat.begin("buy fail" if has_acted else "fail-once buy")
    if not has_acted and not chat.setup.stream and chat.setup.client in ("ai", "langchain"):
        assert (ending.text, chat.orders, chat.gateway.requests) == (DONE, 1, 2)
    else:
        assert UNDISCLOSED in ending.error
        assert ending.status == chat.status(400 if has_acted else 500)
        assert (chat.orders, chat.gateway.requests) == (has_acted, 1)


async def cancel(chat, has_acted):
    call = chat.begin("buy hold" if has_acted else "hold buy")
    await chat.ask("POST", f"/cancel/{await chat.held_task()}", {})
    ending = await call
    assert "the turn was stopped" in ending.error
    assert (ending.status, chat.orders, chat.gateway.requests) == (chat.status(400), has_acted, 1)


async def time_out(chat, has_acted):
    client, history, stream, named = chat.setup
    call = chat.begin("buy hold" if has_acted else "hold buy")
    task = await chat.held_task()
    chat.gateway.time_out()
    if stream:
        assert (await call).error
    else:
        await chat.until("the retry", lambda: chat.gateway.requests == 2)
    stops = stream and history == "client" and client != "agui"
    if not stops:
        await chat.ask("POST", "/signal", {"task": task, "name": "go", "value": True})
    outcome = await chat.ask("GET", f"/result/{task}?wait={CASE_S}")
    assert outcome["result"] == ("it was cancelled" if stops else DONE)
    if client == "agui":
        assert (await chat.say(None)).text == DONE
    elif not stream and named:
        assert (await call).text == DONE
    elif not stream:
        assert (await call).status == 400
        assert "already led to an action" in (await call).error
    assert (chat.orders, chat.lines(".task")) == (has_acted or not stops, [task])


async def type_past(chat, has_acted):
    assert "Do you approve?" in (await chat.begin("buy ask" if has_acted else "ask buy")).text
    ending = await chat.say(f"{chat.name}-next: buy")
    if chat.setup.client == "agui":
        assert ending.text.split() == f"So. Denied. {DONE}".split()
        assert (chat.orders, len(chat.lines("-next.orders"))) == (has_acted, 1)
    else:
        assert "Your message was not passed on" in ending.text
        assert DONE in (await chat.say("Yes please!")).text
        assert (chat.orders, chat.lines("-next.orders")) == (1, [])


async def fail_after_approval(chat, has_acted):
    await chat.begin("ask buy fail" if has_acted else "ask fail")
    assert (await chat.say(None, approves=True)).error == UNDISCLOSED
    assert (await chat.say("hello")).text == DONE
    assert chat.orders == has_acted


def cases():
    histories, both = ("agent", "client"), (False, True)
    setups = [Setup(*one) for one in product(("ai", "langchain", "openai", "python"), histories, both, both)]
    threads = [Setup("agui", history) for history in histories]
    can_return = [setup for setup in setups if setup.named or setup.history == "client"]
    yield from product((time_out, fail, cancel), setups + threads, both)
    yield from product([type_past], can_return + threads, both)
    yield from product([fail_after_approval], threads, both)


async def test_stock_clients_act_once(tmp_path):
    node, openai = find_node(), require("openai")
    at_once = asyncio.Semaphore(AT_ONCE)
    problems = []

    async def check(number, path, setup, has_acted):
        addresses = [replica.address for replica in mesh.replicas]
        async with at_once, Gateway((addresses * 2)[number % 3 :][:3]).serving() as gateway:
            try:
                async with asyncio.timeout(CASE_S):
                    await path(Chat(mesh, clients, gateway, setup, f"case{number}"), has_acted)
            except (AssertionError, TimeoutError, TypeError) as error:
                problems.append(f"{path.__name__}, {setup}, {has_acted=}: {error!r:.400}")

    async with (
        Mesh(tmp_path, Network.local(3), AGENT, {"CHAT_FOLDER": str(tmp_path)}) as mesh,
        run_script(node, "calls.cjs") as process,
        openai.DefaultAsyncHttpxClient(trust_env=False) as http,
        asyncio.TaskGroup() as group,
    ):
        clients = Clients(process, openai, http)
        reading = group.create_task(clients.read_endings())
        await asyncio.gather(*(check(number, *case) for number, case in enumerate(cases())))
        reading.cancel()
        status = await mesh.replicas[0].get("/activity")
        dead = await mesh.replicas[0].get("/dead?limit=1000")
    assert not problems, "\n".join(problems)
    assert {row["state"] for row in dead} == {"failed"}
    assert status["attention"]["doubts"] == 0
