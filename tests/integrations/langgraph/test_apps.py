"""Apps in the shapes that people build are crashed after every call, and unloaded at every approval."""

import operator
import sys
from typing import Annotated

import pytest
from tests.integrations.state.state_apps import MCP_SERVER

pytest.importorskip("langchain")

from langchain.agents import AgentState, create_agent
from langchain.agents.middleware import HumanInTheLoopMiddleware
from langchain_core.messages import ToolMessage
from langchain_core.tools import tool
from langgraph.config import get_config
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.prebuilt import ToolRuntime
from langgraph.types import Command
from tests.integrations.crashes import approver
from tests.integrations.langgraph.langgraph_apps import ACTIONS, Script, crash_everywhere, history

from actonce.integrations.langgraph import durable, effect

pytestmark = pytest.mark.slow

REVIEW = [HumanInTheLoopMiddleware({"publish": True})]
PUBLISH = [("publish", {"text": "report"})]


@tool
@effect
def publish(text: str):
    """Publishes."""
    ACTIONS.append(text)
    return "published"


async def converse(ctx, graph):
    state = await graph.ainvoke({"messages": ["go"]}, approve=approver(ctx), stream=True)
    assert history((await graph.aget_state()).values) == history(state)
    return [history(state), sorted(state.get("files", ())), len(list(graph.get_state_history()))]


def outcome_of(graph):
    graph = durable(graph, reads=["delegate", "transfer", "write"])

    async def handler(ctx, _):
        return await converse(ctx, graph)

    return crash_everywhere(handler)


def test_an_agent_with_files_and_a_subagent():
    class Files(AgentState):
        files: Annotated[dict, operator.or_]

    @tool
    def write(name: str):
        """Writes a file."""
        get_config()["configurable"]["__pregel_send"]([("files", {name: "text"})])
        return "saved"

    @tool
    async def delegate(runtime: ToolRuntime):
        """Runs the subagent."""
        state = await inner.ainvoke({"messages": ["research"]})
        result = ToolMessage(history(state)[-1], tool_call_id=runtime.tool_call_id)
        return Command(update={"files": state["files"], "messages": [result]})

    lines = [[("write", {"name": "c"})], PUBLISH, "private findings"]
    inner = create_agent(Script(lines=lines), [write, publish], state_schema=Files, middleware=REVIEW)
    lines = [[("write", {"name": "a"}), ("write", {"name": "b"}), ("delegate", {})], "All done."]
    (messages, files, _), *rest = outcome_of(create_agent(Script(lines=lines), [write, delegate], state_schema=Files))
    assert messages == ["go", "", "saved", "saved", "private findings", "All done."]
    assert (files, rest) == (["a", "b", "c"], ["All done.", 1, ["report"]])


def test_a_supervisor_that_hands_off():
    @tool
    def transfer(runtime: ToolRuntime):
        """Hands off to the writer."""
        messages = [*runtime.state["messages"], ToolMessage("over", tool_call_id=runtime.tool_call_id)]
        return Command(goto="writer", graph=Command.PARENT, update={"messages": messages})

    builder = StateGraph(MessagesState).add_edge(START, "boss").add_edge("writer", "boss")
    builder.add_node("boss", create_agent(Script(lines=[[("transfer", {})], "Anything else?"]), [transfer]))
    builder.add_node("writer", create_agent(Script(lines=[PUBLISH, "It is out."]), [publish], middleware=REVIEW))
    (messages, _, _), *rest = outcome_of(builder.compile())
    assert messages == ["go", "", "over", "", "published", "It is out.", "Anything else?"]
    assert rest == ["It is out.Anything else?", 1, ["report"]]


@pytest.mark.soak
@pytest.mark.filterwarnings("ignore:.*beta")
def test_an_agent_with_mcp_tools_over_stdio(tmp_path):
    from fastmcp.client.transports import StdioTransport
    from langchain.mcp import MCPAdapter

    log = tmp_path / "calls"
    arguments = [MCP_SERVER, str(log)]
    model = Script(lines=[[("stock", {"item": "tea"})], PUBLISH, "In stock."])

    async def handler(ctx, _):
        async with MCPAdapter(StdioTransport(sys.executable, arguments, keep_alive=False)) as adapter:
            tools = [*await adapter.list_tools(), publish]
            graph = durable(create_agent(model, tools, middleware=REVIEW), reads=["stock"])
            result = await converse(ctx, graph)
        ACTIONS.extend(log.read_text().split())
        log.write_text("")
        return result

    (messages, _, _), *rest = crash_everywhere(handler)
    assert messages == ["go", "", "3 of tea", "", "published", "In stock."]
    assert rest == ["In stock.", 1, ["report", "tea"]]
