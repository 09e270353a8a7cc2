"""Assistants that order until they succeed, each with one of the frameworks' ways to retry, time out or use MCP.

A builder takes a `Shop`, and returns an async function from the user's text to all that the model was told.
"""

import asyncio
import inspect
import json
from functools import partial

from tests.integrations.alike.frameworks import (
    Reply,
    langchain_tool,
    langgraph,
    openai_agent,
    openai_agents,
    pydantic_ai,
)
from tests.integrations.alike.handlers import middleware, own_node
from tests.integrations.doubts.services import Api
from tests.marks import require

import actonce
from actonce.integrations.effects import effect

SUCCESSES = ("ordered", "found", "carried out")
STREAM = {"stream": True}


class Shop:
    """The tool `order`, which calls `place(reference)`, and a model that calls it once more after a failure."""

    def __init__(self, place=None, *, service=None, items=("lamp",), **options):
        self.service = service
        self.items = items
        self.options = options = {"atomic": True} | options
        self.told = []

        if inspect.iscoroutinefunction(place):

            async def order(item: str) -> str:
                await place(actonce.idempotency_key())
                return "ordered"
        else:

            def order(item: str) -> str:
                place(actonce.idempotency_key())
                return "ordered"

        self.unmarked = order
        self.order = effect(**options)(order)

    def script(self, answers):
        self.told = answers
        if len(answers) > 1 or any(word in answer for word in SUCCESSES for answer in answers):
            return Reply(" | ".join(answers))
        return Reply(calls=[("order", {"item": item}) for item in self.items])


def tool_retry(shop):
    retry = middleware().ToolRetryMiddleware(jitter=False)
    return langgraph(shop.script, [shop.order], middleware=[retry], **STREAM)


def tool_node(shop, tool=None, **node_options):
    node = require("langgraph.prebuilt").ToolNode([tool or langchain_tool(shop.order)], handle_tool_errors=True)
    policy = require("langgraph.types").RetryPolicy(jitter=False)
    return langgraph(shop.script, [], node=node, node_options={"retry_policy": policy, **node_options}, **STREAM)


def with_fallbacks(shop, **node_options):
    tool = langchain_tool(shop.order)
    node = own_node(tool.with_retry(wait_exponential_jitter=False).with_fallbacks([tool]).ainvoke)
    policy = require("langgraph.types").RetryPolicy(jitter=False)
    return langgraph(shop.script, [], node=node, node_options={"retry_policy": policy, **node_options}, **STREAM)


def function_tool(shop, **tool_options):
    return openai_agents(shop.script, [shop.order], tool_options=tool_options, **STREAM)


def listed_tool(shop, **tool_options):
    effects = [actonce.Effect("order", **shop.options)]
    return openai_agents(shop.script, [shop.unmarked], tool_options=tool_options, effects=effects, **STREAM)


def model_retry(shop, **tool_options):
    class Hook(require("pydantic_ai.capabilities").AbstractCapability):
        async def on_tool_execute_error(self, ctx, *, error, **call):
            raise require("pydantic_ai").ModelRetry(str(error))

    return pydantic_ai(shop.script, [shop.order], capabilities=[Hook()], tool_options=tool_options, **STREAM)


def wait_for(shop, *, timeout):
    async def order(item: str) -> str:
        try:
            return await asyncio.wait_for(langchain_tool(shop.order).ainvoke({"item": item}), timeout)
        except TimeoutError:
            return "timed out"

    return langgraph(shop.script, [order], **STREAM)


class Mcp(Api):
    """An MCP server over streamable HTTP, with the tool `order`. Its refusal is a result with `isError`."""

    def do_POST(self):
        request = json.loads(self.body())
        reply = {"jsonrpc": "2.0", "id": request.get("id")}
        params = request.get("params", {})
        match request["method"]:
            case "initialize":
                server = {"capabilities": {"tools": {}}, "serverInfo": {"name": "shop", "version": "1"}}
                self.answer(200, reply | {"result": server | {"protocolVersion": params["protocolVersion"]}})
            case "tools/list":
                schema = {"type": "object", "properties": {"item": {"type": "string"}}, "required": ["item"]}
                self.answer(200, reply | {"result": {"tools": [{"name": "order", "inputSchema": schema}]}})
            case "tools/call":
                fault = self.server.take_order(params["arguments"].get("key") or params["_meta"]["key"])
                is_error = fault == "refusal"
                content = [{"type": "text", "text": "declined" if is_error else "ordered"}]
                self.conclude(
                    None if is_error else fault, reply | {"result": {"content": content, "isError": is_error}}
                )
            case _:
                self.answer(200 if "id" in request else 202, reply | {"error": {"code": -32601, "message": "Unknown"}})

    def do_GET(self):
        self.answer(405, {})


def mcp_timeout_s(shop):
    """The handshake has the same limit as the call."""
    return max(2, shop.service.timeout_s)


def langgraph_mcp(shop):
    adapter = require("langchain.mcp").MCPAdapter  # inside the handler, a skip would fail the task

    async def answer(text):
        client = require("fastmcp").Client(shop.service.url, timeout=mcp_timeout_s(shop))
        (tool,) = await adapter(client).list_tools()
        call = tool.coroutine

        async def with_key(**arguments):
            return await call(**arguments, key=actonce.idempotency_key())

        tool.coroutine = effect(name=tool.name, **shop.options)(with_key)
        return await tool_node(shop, tool)(text)

    return answer


def openai_mcp(shop, **server_options):
    run = partial(require("actonce.integrations.openai_agents").run, effects=[actonce.Effect("order", **shop.options)])
    config = require("agents").RunConfig(tracing_disabled=True)

    async def answer(text):
        async with require("agents.mcp").MCPServerStreamableHttp(
            {"url": shop.service.url},
            client_session_timeout_seconds=mcp_timeout_s(shop),
            tool_meta_resolver=lambda call: {"key": actonce.idempotency_key()},
            **server_options,
        ) as server:
            assistant = openai_agent(shop.script, []).clone(mcp_servers=[server])
            return (await run(assistant, text, run_config=config, **STREAM)).final_output

    return answer


def pydantic_mcp(shop):
    async def process(run, call_tool, name, arguments):
        async def call(arguments):
            return await call_tool(name, arguments, metadata={"key": actonce.idempotency_key()})

        return await effect(name=name, **shop.options)(call)(arguments)

    toolset = require("pydantic_ai.mcp").MCPToolset(
        shop.service.url, id="shop", process_tool_call=process, read_timeout=mcp_timeout_s(shop)
    )
    capabilities = [require("pydantic_ai.capabilities").Toolset(toolset)]
    return pydantic_ai(shop.script, [], capabilities=capabilities, reads=["order"], **STREAM)


TELLING = [tool_node, function_tool, listed_tool, model_retry]
"""These tell the model of a tool's error."""
RETRYING = [*TELLING, tool_retry, with_fallbacks]
TIMING_OUT = [*TELLING, with_fallbacks, wait_for]
MCP = [langgraph_mcp, openai_mcp, pydantic_mcp]
