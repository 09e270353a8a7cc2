"""An MCP server behind a mock of HTTP, whose every answer a test can choose, and an agent that uses it."""

import json
from contextlib import AsyncExitStack

from tests.marks import require
from tests.starter.tool_turns import agent_of, turn_of

URL = "http://127.0.0.1:9/mcp"
SEARCH = ("search", {})
SEND = ("send_mail", {})


class Server:
    """It speaks the protocol of 2025, with sessions. `faults` holds, by method or tool, what the next requests get."""

    def __init__(self, **schemas):
        self.httpx = require("httpx2")
        self.schemas = schemas or {"search": {"type": "object"}, "send_mail": {"type": "object"}}
        self.results = {}
        self.faults = {}
        self.outage = None
        """What every request gets."""
        self.lost_session = None
        """The status and the error code with which it reports a lost session, in place of a bare 404."""
        self.calls = []
        self.sessions = set()
        self.opened = 0

    @property
    def ran(self):
        return [name for name, _ in self.calls]

    def client(self):
        http = self.httpx.AsyncClient(transport=self.httpx.MockTransport(self.respond))
        transport = require("mcp.client.streamable_http").streamable_http_client(URL, http_client=http)
        return require("mcp").Client(transport)

    def go_down(self):
        self.outage = self.httpx.ConnectError("refused")

    def respond(self, request):
        if self.outage is not None:
            return self.fail(self.outage)
        if request.method != "POST":
            return self.fail(self.faults.get(request.method, 405))
        message = json.loads(request.content)
        method, params = message["method"], message.get("params", {})
        faults = self.faults.get(params.get("name", method))
        if faults and (fault := faults.pop(0)) is not None:
            return self.fail(fault)
        if method == "initialize":
            self.opened += 1
            self.sessions.add(str(self.opened))
            about = {"name": "mail", "version": "1"}
            result = {"protocolVersion": "2025-11-25", "capabilities": {"tools": {}}, "serverInfo": about}
            return self.answer(message, result=result)
        if request.headers.get("mcp-session-id") not in self.sessions:
            return self.refuse_session(message)
        if method == "tools/list":
            tools = [{"name": name, "inputSchema": schema} for name, schema in self.schemas.items()]
            return self.answer(message, result={"tools": tools})
        if method != "tools/call":
            return self.httpx.Response(202)
        self.calls.append((params["name"], params["arguments"]))
        result = self.results.get(params["name"], {"content": [text("Done.")]})
        if "code" in result:
            return self.answer(message, error=result)
        return self.answer(message, result=result)

    def fail(self, fault):
        if isinstance(fault, Exception):
            raise fault
        return self.httpx.Response(fault) if isinstance(fault, int) else fault

    def refuse_session(self, message):
        if self.lost_session is None:
            return self.httpx.Response(404)
        status, code = self.lost_session
        body = {"jsonrpc": "2.0", "id": message.get("id"), "error": {"code": code, "message": "No."}}
        return self.httpx.Response(status, json=body)

    def answer(self, message, **fields):
        body = {"jsonrpc": "2.0", "id": message["id"], **fields}
        return self.httpx.Response(200, json=body, headers={"mcp-session-id": str(self.opened)})


def text(words):
    return {"type": "text", "text": words}


def offering(server, **options):
    """Return what opens the server's tools in a handler."""
    options = {"effects": ["send_mail"], "reads": ["search"]} | options
    return lambda ctx: require("actonce.loop").mcp_tools(ctx, server.client(), **options)


async def wait(ctx):
    return await ctx.wait_for("go")


def agent_with(offers, *calls, turn=turn_of):
    """Its model makes these calls, and answers with their results. It also has the tool `wait`."""

    async def reply(ctx, _):
        async with AsyncExitStack() as stack:
            tools = [wait]
            for offer in offers:
                tools += await stack.enter_async_context(offer(ctx))
            return json.loads(await turn(ctx, tools, *calls))

    return agent_of(reply)
