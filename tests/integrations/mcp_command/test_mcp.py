"""`actonce mcp` and its guide, through the official MCP client and against a real replica."""

import asyncio
import importlib
import json
import runpy
import sys
from contextlib import asynccontextmanager

import pytest
from click.testing import CliRunner
from tests.docs.pages import DOCS, blocks
from tests.marks import require
from tests.release.program import CURRENT

from actonce import Client, NonRetryable, Replica
from actonce.cli.main import commands

GUIDE = blocks(DOCS / "howto" / "client.md")
AGENT = """
from actonce import Agent, Context

agent = Agent("shop")


@agent.task("refund")
async def refund(ctx: Context, order: dict) -> str:
    if not await ctx.wait_for("approval", timeout="2d", returns=bool):
        return "declined"
    ctx.memory.list("refunds").append(order)
    return f"refunded {order['euros']} euros"
"""
PROGRAM = """
import asyncio
import os
import sys

from mcp import Client, StdioServerParameters

ARGUMENTS = ["-m", "actonce", "mcp", "--at", "127.0.0.1:7420", "--allow-approvals"]
SERVER = StdioServerParameters(command=sys.executable, args=ARGUMENTS, env=dict(os.environ))


async def main() -> None:
    async with Client(SERVER) as client:
        await client.call_tool("submit", {"kind": "refund", "payload": {"euros": 40}, "key": "order-7"})
        await client.call_tool("signal", {"task": "refund/order-7", "name": "approval", "value": True})
        answer = {"finished": False}
        while not answer["finished"]:
            answer = (await client.call_tool("result", {"task": "refund/order-7"})).structured_content
        print(answer["result"])


asyncio.run(main())
"""
WAIT_S = 60
SECRET = b"0123456789abcdef" * 4


@asynccontextmanager
async def shop(folder, **options):
    """A replica of `AGENT`, with some more kinds."""
    (folder / "bot.py").write_text(AGENT)
    agent = runpy.run_path(str(folder / "bot.py"))["agent"]

    @agent.task("echo")
    async def echo(ctx, value):
        return value

    @agent.task("note")
    async def note(ctx, text):
        ctx.conversation.list("notes").append(text)
        return text.encode()

    @agent.task("listen")
    async def listen(ctx, _):
        return await ctx.wait_for("answer")

    @agent.task("ask")
    async def ask(ctx, name):
        await ctx.wait_for("begin")
        await ctx.emit({"type": "approval", "signal": name, "question": "Pay 9,000 euros?"})
        return await ctx.wait_for(name)

    @agent.task("twice")
    async def twice(ctx, _):
        first = await ctx.wait_for("approval")
        await ctx.step("next amount", lambda: 9_000)
        return [first, await ctx.wait_for("approval")]

    @agent.task("fail")
    async def fail(ctx, _):
        raise NonRetryable("out of stock")

    async with Replica(agent, name="a", data=folder / "a", listen="127.0.0.1:0", new=True, **options) as replica:
        yield replica


class Tools:
    def __init__(self, client):
        self.client = client

    async def call(self, tool, /, **arguments):
        answer = await self.client.call_tool(tool, arguments)
        assert not answer.is_error, answer.content
        assert json.loads(answer.content[0].text) == answer.structured_content
        return answer.structured_content

    async def error(self, tool, /, **arguments):
        answer = await self.client.call_tool(tool, arguments)
        assert answer.is_error, answer.content
        return answer.content[0].text

    async def run(self, kind, payload, **options):
        task = (await self.call("submit", kind=kind, payload=payload, **options))["task"]
        return (await self.call("result", task=task, wait_s=50))["result"]


@asynccontextmanager
async def in_process(address, **options):
    mcp = require("mcp")
    create_server = importlib.import_module("actonce.integrations.mcp").create_server
    async with Client(address, timeout_s=options.pop("timeout_s", 30)) as client:  # noqa: SIM117
        async with mcp.Client(create_server(client, **options)) as connected:
            yield Tools(connected)


@pytest.mark.slow
@pytest.mark.anyio
async def test_the_official_client_calls_every_tool_over_stdio(tmp_path):
    mcp = require("mcp")
    (tmp_path / "secret").write_bytes(SECRET)
    host = json.loads(next(block for language, block in GUIDE if language == "json"))["mcpServers"]["helper"]
    async with shop(tmp_path, secret=SECRET) as replica:
        arguments = [word.replace("127.0.0.1:7420", replica.address) for word in host["args"]]
        arguments = ["-m", "actonce", *arguments, "--secret-file", str(tmp_path / "secret")]
        server = mcp.StdioServerParameters(command=sys.executable, args=arguments, env=CURRENT.environment())
        async with mcp.Client(server) as client:
            assert client.instructions.endswith(host["args"][-1])
            listed = (await client.list_tools()).tools
            assert {tool.name: tool.annotations.read_only_hint for tool in listed} == {
                "submit": False,
                "result": True,
                "signal": False,
                "memory": True,
                "status": True,
                "schedules": True,
                "schedule": False,
                "change_schedule": False,
            }
            assert all(field["description"] for tool in listed for field in tool.input_schema["properties"].values())

            tools = Tools(client)
            order = {"euros": 40, "note": "Grüße \x1b[31m \x9b \u202e"}
            task = "refund/7"
            for is_new in (True, False):
                assert await tools.call("submit", kind="refund", payload=order, key=7) == {"task": task, "new": is_new}
            waiting = await tools.call("result", task=task, wait_s=50)
            assert (waiting["finished"], waiting["waiting_for"][0]["name"]) == (False, "approval")
            assert (await tools.call("status", task=task))["payload"] == order
            assert "a person must answer" in await tools.error("signal", task=task, name="approval", value=True)
            assert await replica.handle(task).signal("approval", True)
            await replica.handle(task).result(WAIT_S)
            assert (await tools.call("result", task=task, wait_s=0))["result"] == "refunded 40 euros"
            assert [row["name"] for row in (await tools.call("memory"))["names"]] == ["refunds"]
            assert (await tools.call("memory", name="refunds"))["value"] == [order]
            status = await tools.call("status")
            assert (status["agent"], status["tasks"]["done"]) == ("shop", 1)


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_program_submits_approves_and_reads_a_refund(tmp_path):
    require("mcp")
    async with shop(tmp_path) as replica:
        program = PROGRAM.replace("127.0.0.1:7420", replica.address)
        process = await asyncio.create_subprocess_exec(sys.executable, "-c", program, stdout=asyncio.subprocess.PIPE)
        assert (await process.communicate())[0] == b"refunded 40 euros\n"


@pytest.mark.slow
@pytest.mark.anyio
async def test_values_keep_their_type_and_long_ones_are_cut(tmp_path):
    async with shop(tmp_path) as replica, in_process(replica.address, max_chars=2_000) as tools:
        for value in ("7", "true", 7, 1.5, True, None, [1], {"text": "[1]"}):
            echoed = await tools.run("echo", value)
            assert (echoed, type(echoed)) == (value, type(value))
        cut = await tools.run("echo", "x" * 300_000)
        assert cut == {"truncated": True, "json_chars": 300_002, "json_start": '"' + "x" * 1_999}
        assert await tools.run("note", "tea", conversation="ada") == "dGVh"
        remembered = await tools.call("memory", kind="note", conversation="ada")
        assert remembered["memory"]["notes"]["value"] == ["tea"]
        later = await tools.call("submit", kind="echo", delay="1h")
        assert (await tools.call("result", task=later["task"], wait_s=0))["finished"] is False


@pytest.mark.slow
@pytest.mark.anyio
async def test_errors_tell_the_model_what_to_correct(tmp_path):
    async with shop(tmp_path) as replica, in_process(replica.address) as tools:
        assert "it has: " in await tools.error("submit", kind="refnud")
        assert "delay" in await tools.error("submit", kind="echo", delay="soon")
        await tools.run("echo", 1, key="k")
        assert "KeyReused" in await tools.error("submit", kind="echo", payload=2, key="k")
        assert "WrongState" in await tools.error("signal", task="echo/k", name="answer")
        await tools.call("submit", kind="fail", key="k")
        assert "out of stock" in await tools.error("result", task="fail/k", wait_s=50)
        assert "NoSuchTask" in await tools.error("result", task="echo/other", wait_s=0)
        assert "wait_s" in await tools.error("result", task="echo/k", wait_s=51)
        assert "nothing is remembered" in await tools.error("memory", name="absent")
        assert "no conversation" in await tools.error("memory", kind="note", conversation="bo")
        assert "together" in await tools.error("memory", conversation="bo")
        address = replica.address
    async with in_process(address, read_only=True, timeout_s=0.2) as tools:
        names = [tool.name for tool in (await tools.client.list_tools()).tools]
        assert names == ["result", "memory", "status", "schedules"]
        assert "Unreachable" in await tools.error("status")


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.parametrize("name", ["approval", "operator-approval:1", "question:abc", "confirm"])
async def test_a_model_approves_neither_early_nor_when_the_task_asks(tmp_path, monkeypatch, name):
    require("mcp")
    async with shop(tmp_path) as replica, in_process(replica.address) as tools:
        task = (await tools.call("submit", kind="ask", payload=name))["task"]
        with monkeypatch.context() as impatient:
            impatient.setattr("actonce.integrations.mcp.WAIT_S", 0.0)
            assert "Nothing was sent" in await tools.error("signal", task=task, name=name, value=True)
        await tools.call("signal", task=task, name="begin")
        assert "a person must answer" in await tools.error("signal", task=task, name=name, value=True)
        await open_question(tools, task, name)
        await replica.handle(task).signal(name, False)
        assert await replica.handle(task).result(WAIT_S) is False


async def open_question(tools, task, name, *, other_than=None):
    """Wait for it, and return its id."""
    async with asyncio.timeout(WAIT_S):
        while True:
            for wait in (await tools.call("result", task=task))["waiting_for"]:
                if wait["name"] == name and wait["id"] != other_than:
                    return wait["id"]


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_model_that_may_approve_names_each_question(tmp_path):
    async with shop(tmp_path) as replica, in_process(replica.address, allow_approvals=True) as tools:
        task = (await tools.call("submit", kind="twice"))["task"]
        first = await open_question(tools, task, "approval")
        await tools.call("signal", task=task, name="approval", value=True, question=first)
        second = await open_question(tools, task, "approval", other_than=first)
        assert "more than one question" in await tools.error("signal", task=task, name="approval", value=False)
        await tools.call("signal", task=task, name="approval", value=False, question=second)
        assert await replica.handle(task).result(WAIT_S) == [True, False]


def test_a_missing_extra_names_the_install_command(monkeypatch):
    monkeypatch.delitem(sys.modules, "actonce.integrations.mcp", raising=False)
    monkeypatch.setitem(sys.modules, "mcp.server.mcpserver", None)
    done = CliRunner().invoke(commands, ["mcp"])
    assert (done.exit_code, done.stdout) == (1, "")
    assert "pip install '.[mcp]'" in done.stderr


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_model_corrects_pauses_and_deletes_a_schedule(tmp_path):
    async with shop(tmp_path) as replica, in_process(replica.address) as tools:
        which = {"name": "call", "conversation": "note/ada"}
        given = {**which, "kind": "note", "payload": "call Bob", "at": "2999-01-01 09:00"}
        assert "needs a time zone" in await tools.error("schedule", **given)
        row = await tools.call("schedule", **given, tz="Europe/Berlin")
        assert row["next"] == "2999-01-01T08:00:00Z"
        unused = {"cron": "", "every": "", "missed": "", "overlap": None, "text": ""}
        typed = await tools.call("schedule", **given | unused | {"at": "2999-1-1 9.00", "tz": "Europe/Berlin"})
        assert typed == row
        paused = {**row, "paused": True, "next": None}
        for action, rows in (("pause", [paused]), ("resume", [row]), ("delete", [])):
            await tools.call("change_schedule", **which, action=action)
            assert await tools.call("schedules") == {"schedules": rows, "next": None}
        assert "no schedule 'call'" in await tools.error("change_schedule", **which, action="delete")


@pytest.mark.slow
@pytest.mark.anyio
async def test_text_that_looks_like_json_stays_text(tmp_path):
    async with shop(tmp_path) as replica, in_process(replica.address) as tools:
        for text in ("[1]", "null", '{"a": 1}', ""):
            assert await tools.run("echo", None, text=text) == text
        assert await tools.run("echo", '{"a": 1}') == {"a": 1}, "some hosts send every object as a string"
        assert "not both" in await tools.error("submit", kind="echo", payload=1, text="a")

        task = (await tools.call("submit", kind="listen"))["task"]
        await tools.call("signal", task=task, name="answer", text="null")
        assert await replica.handle(task).result(WAIT_S) == "null"

        await tools.call("schedule", name="daily", kind="echo", text="[1]", every="24h")
        assert (await tools.call("schedules"))["schedules"][0]["payload"] == "[1]"
