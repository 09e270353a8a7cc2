"""Builds one app on either framework, from plain tools and a script of their calls."""

import asyncio
import json
import sys
from contextlib import asynccontextmanager
from pathlib import Path

from tests.integrations.crashes import CALLS, agent_of, approver
from tests.marks import require

from actonce.testing import Harness

MCP_SERVER = str(Path(__file__).with_name("state_mcp_server.py"))

READS = [
    "add",
    "ask",
    "book",
    "confirm",
    "connect",
    "early",
    "edit",
    "fail",
    "flaky",
    "late",
    "load",
    "login",
    "note",
    "order",
    "picky",
    "put",
    "query",
    "report",
    "reprice",
    "search",
    "show",
    "slow",
    "stamp",
    "stock",
]
"""The names of the tests' tools, which change only their run's state, or act only through an effect."""


class Pydantic:
    history = "messages"

    def __init__(self):
        self.lib = require("pydantic_ai")
        self.adapter = require("actonce.integrations.pydantic_ai")

    def tool(self, function, *, asks=False, reruns=False):
        function.__annotations__["run"] = self.lib.RunContext
        return self.lib.Tool(function, takes_ctx=True, requires_approval=asks, durable=False if reruns else None)

    def agent(self, script, tools, *, name="desk", capabilities=(), durability=None, **options):
        """Each item of `script` holds the calls of one response. The answer is the list of their results."""
        ai = self.lib
        function = require("pydantic_ai.models.function")

        async def respond(messages, info):
            CALLS[name] += 1
            done = sum(isinstance(one, ai.ModelResponse) for one in messages)
            results = [part.content for one in messages for part in one.parts if isinstance(part, ai.ToolReturnPart)]
            calls = [ai.ToolCallPart(*call) for call in calls_of(script, done)]
            return ai.ModelResponse(calls or [ai.TextPart("|".join(map(str, results)))])

        async def stream(messages, info):
            for index, part in enumerate((await respond(messages, info)).parts):
                if isinstance(part, ai.TextPart):
                    yield part.content
                else:
                    yield {index: function.DeltaToolCall(part.tool_name, part.args, tool_call_id=part.tool_call_id)}

        durable = self.adapter.ActonceDurability(reads=READS, history=name == "desk", **durability or {})
        model = function.FunctionModel(respond, stream_function=stream)
        return ai.Agent(model, name=name, tools=tools, capabilities=[*capabilities, durable], **options)

    async def run(self, ctx, agent, state, approve=None, **options):
        approvals = self.adapter.Approvals(approve or approver(ctx))
        result = await agent.run("go", deps=state, capabilities=[approvals], **options)
        return [result.output, result.usage.requests, result.usage.total_tokens]

    def run_sync(self, ctx, agent, state):
        with asyncio.Runner():
            return agent.run_sync("go", deps=state, capabilities=[self.adapter.Approvals(approver(ctx))]).output

    async def delegate(self, run, agent, state=None):
        return (await agent.run("go", deps=state or run.deps, usage=run.usage)).output

    @asynccontextmanager
    async def mcp(self, log):
        stdio = require("fastmcp.client.transports").StdioTransport(
            sys.executable, [MCP_SERVER, str(log)], keep_alive=False
        )
        yield {"toolsets": [require("pydantic_ai.mcp").MCPToolset(stdio, id="stock")]}


class OpenAI:
    history = "history"

    def __init__(self):
        self.lib = require("agents")
        self.lib.set_tracing_disabled(True)
        self.adapter = require("actonce.integrations.openai_agents")

    def tool(self, function, *, asks=False, reruns=False):
        function.__annotations__["run"] = self.lib.RunContextWrapper
        tool = self.lib.function_tool(function, needs_approval=asks, failure_error_function=None)
        return self.adapter.unrecorded(tool) if reruns else tool

    def agent(self, script, tools, *, name="desk", **options):
        testing = require("agents.testing")

        def respond(call):
            CALLS[name] += 1
            model.enqueue(testing.ModelStep.respond(respond))
            results = [item for item in call.input if "output" in item]
            done = len({item["call_id"].split("_")[0] for item in results})
            calls = [testing.function_call(tool, args, call_id=id) for tool, args, id in calls_of(script, done)]
            return calls or [testing.assistant_message("|".join(str(item["output"]) for item in results))]

        model = testing.ScriptedModel([testing.ModelStep.respond(respond) for _ in range(3)])
        return self.lib.Agent(name=name, model=model, tools=tools, **options)

    async def run(self, ctx, agent, state, approve=None, **options):
        options["session"] = self.adapter.ConversationSession() if agent.name == "desk" else None
        result = await self.adapter.run(
            agent, "go", reads=READS, context=state, approve=approve or approver(ctx), **options
        )
        return [result.final_output, result.context_wrapper.usage.requests, result.context_wrapper.usage.total_tokens]

    def run_sync(self, ctx, agent, state):
        return self.adapter.run_sync(agent, "go", reads=READS, context=state, approve=approver(ctx)).final_output

    async def delegate(self, run, agent, state=None):
        result = await self.lib.Runner.run(agent, "go", context=state or run.context)
        run.usage.add(result.context_wrapper.usage)
        return result.final_output

    @asynccontextmanager
    async def mcp(self, log):
        command = {"command": sys.executable, "args": [MCP_SERVER, str(log)]}
        async with require("agents.mcp").MCPServerStdio(command, client_session_timeout_seconds=None) as server:
            yield {"mcp_servers": [server]}


def calls_of(script, done):
    """A response is written as "tool argument, tool"."""
    for index, call in enumerate(script[done].split(", ") if done < len(script) else ()):
        tool, _, item = call.partition(" ")
        yield tool, json.dumps({"item": item} if item else {}), f"c{done}_{index}"


def state(run):
    return run.deps if hasattr(run, "deps") else run.context


def play(kit, handler, crash_at=None, *, retries=0):
    """The result, questions and history of a turn, and its crash points. Each approval comes after a day."""
    CALLS.clear()
    with Harness(agent_of(handler, retries=retries)) as bot:
        if crash_at:
            bot.crash(at=crash_at)
        task = bot.submit("turn", None, key="1", conversation="ada")
        answered = 0
        while answered < len(bot.posts()):
            bot.skip("1d")
            task.signal(bot.posts()[answered], True)
            answered += 1
        result = task.result()
        history = bot.memory(kit.history, conversation=("turn", "ada"))
        return (result, without_times(history)), bot.points


def without_times(value):
    if isinstance(value, dict):
        return {key: without_times(one) for key, one in value.items() if not key.endswith(("timestamp", "duration"))}
    return [without_times(one) for one in value] if isinstance(value, list | tuple) else value


def check_replays(kit, work):
    """The result of `work(ctx, approve)`. Unloaded at each approval and crashed at each call, it comes to the same."""

    async def uninterrupted(ctx, _):
        return await work(ctx, lambda request: True)

    async def handler(ctx, _):
        return await work(ctx, None)

    expected, _ = play(kit, uninterrupted)
    calls = CALLS.copy()
    outcome, points = play(kit, handler)
    assert (outcome, CALLS) == (expected, calls)
    for point in points:
        if point.startswith(("during step", "after effect", "before return")):
            assert play(kit, handler, point)[0] == expected, point
            assert CALLS["pay"] == calls["pay"], point
    return expected[0]
