"""MCP servers of both official SDKs are killed at each point of a turn. What they have seen is the judge."""

import asyncio
import json
import logging
import os
import signal
import socket
import subprocess
import sys
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path

import pytest
from tests.agents import new_agent
from tests.integrations.node_pages import find_node
from tests.marks import require

from actonce import Replica, Settings
from actonce.lab.processes import Rig

pytestmark = [pytest.mark.slow, pytest.mark.anyio]

PYTHON_SERVER = Path(__file__).with_name("mcp_mail_server.py")
NODE_SERVER = Path(__file__).parents[1] / "node_clients" / "mcp_mail_server.cjs"
SERVERS = ["python", "python with sessions", "typescript 404", "typescript 400"]
CALLS = ("search", "send_mail")
ANSWER = ["ada@example.com", "Sent."]


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    require("mcp")
    monkeypatch.chdir(tmp_path)
    Path("seen").touch()


def seen():
    return Path("seen").read_text().split()


async def until(condition):
    await Rig(Path()).until("the server or the turn", condition, limit_s=120)


class Server:
    """A server's process, always on one port."""

    def __init__(self, kind):
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            self.port = probe.getsockname()[1]
        self.mode = "legacy" if kind == "python with sessions" else "auto"
        self.command = [sys.executable, PYTHON_SERVER, str(self.port)]
        if kind.startswith("typescript"):
            self.command = [find_node("@modelcontextprotocol/sdk/types.js"), NODE_SERVER, str(self.port), kind[-3:]]
        self.process = None

    def client(self):
        return require("mcp").Client(f"http://127.0.0.1:{self.port}/mcp", mode=self.mode)

    def is_listening(self):
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def kill(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    async def start(self):
        self.kill()
        self.process = subprocess.Popen(self.command)  # noqa: ASYNC220
        await until(self.is_listening)


@pytest.fixture(params=SERVERS)
def server(request):
    made = Server(request.param)
    yield made
    made.kill()


@asynccontextmanager
async def turn_with(new_client, before_round):
    """Submit a turn that searches, mails and answers. `before_round` runs once for each, while the model thinks."""
    loop = require("actonce.loop")
    agent = new_agent("office")
    tests_loop = asyncio.get_running_loop()

    async def model(ctx, messages):
        results = [message["content"] for message in messages if message["role"] == "tool"]
        await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(before_round(len(results)), tests_loop))
        if len(results) == len(CALLS):
            return {"content": json.dumps(results)}
        return {"tool_calls": [{"id": "1", "function": {"name": CALLS[len(results)], "arguments": "{}"}}]}

    @agent.task("reply", retry_for="2h")
    async def reply(ctx, text):
        async with loop.mcp_tools(ctx, new_client(), effects=["send_mail"], reads=["search"]) as tools:
            return json.loads(await loop.run_turn(ctx, text, client=model, model="m", prompt="", tools=tools))

    settings = replace(Settings(), retry_wait_s=0.02, retry_wait_max_s=0.5, drain_s=1)
    async with Replica(agent, new=True, name="a", data="data", listen="127.0.0.1:0", settings=settings) as replica:
        yield await replica.submit("reply", "Mail Ada.")


async def result_of(turn):
    return await asyncio.wait_for(turn.result(), 180)


async def do_nothing(_):
    pass


def warnings(caplog):
    return [record.getMessage() for record in caplog.records if record.name.startswith("actonce")]


async def test_a_restart_before_each_call_and_before_the_answer_costs_no_attempt(server, caplog):
    await server.start()
    async with turn_with(server.client, lambda _: server.start()) as turn:
        assert await result_of(turn) == ANSWER
    assert seen() == list(CALLS)
    assert not [text for text in warnings(caplog) if "attempt" in text or "in doubt" in text]


@pytest.mark.parametrize("point", ["connect", "search", "within search", "send_mail"])
async def test_a_turn_waits_for_a_server_that_is_down(server, point, caplog):
    async def kill(number):
        if CALLS[number : number + 1] == (point,):
            server.kill()

    caplog.set_level(logging.INFO, "actonce")
    if point != "connect":
        await server.start()
    if point == "within search":
        Path("die in search").touch()  # noqa: ASYNC240
    async with turn_with(server.client, kill) as turn:
        await until(lambda: any("attempt 1" in text for text in warnings(caplog)))
        await server.start()
        assert await result_of(turn) == ANSWER
    assert seen() == ["search"] * (point == "within search") + list(CALLS)


async def test_a_mail_stays_in_doubt_if_its_server_dies_after_sending_it(server, caplog):
    """With sessions, the SDK then tries to resume the stream, and reports that this connection was refused."""
    await server.start()
    Path("die in send_mail").touch()  # noqa: ASYNC240
    async with turn_with(server.client, do_nothing) as turn:
        await until(lambda: any("send_mail#0" in text for text in warnings(caplog)))
        await server.start()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(turn.result(), 0.5)
    assert "is in doubt" in next(text for text in warnings(caplog) if "send_mail#0" in text)
    assert seen() == list(CALLS)


async def test_a_stdio_server_that_has_died_is_started_again():
    def has_ended(pid):
        with suppress(ProcessLookupError):
            os.kill(pid, 0)
            return False
        return True

    async def kill(_):
        pid = int(Path("pid").read_text())  # noqa: ASYNC240
        os.kill(pid, signal.SIGKILL)
        await until(lambda: has_ended(pid))

    mcp = require("mcp")
    parameters = mcp.StdioServerParameters(command=sys.executable, args=[str(PYTHON_SERVER)])
    async with turn_with(lambda: mcp.Client(parameters), kill) as turn:
        assert await result_of(turn) == ANSWER
    assert seen() == list(CALLS)
