"""The reason that a user gives with a denial reaches the handler and each adapter's model. The wait returns False."""

import asyncio

import httpx
import pytest
from tests.agents import new_agent
from tests.integrations.approvals.approving_agents import openai_agents, pydantic_ai
from tests.marks import require

from actonce import Replica

pytestmark = [pytest.mark.slow, pytest.mark.anyio]
isolated = new_agent("isolated")
isolated.chat("reply")


@isolated.task("reply", executor="process")
def in_worker(ctx, message):
    return f"{ctx.approval_reason()}|{ctx.wait_for('approval')}|{ctx.approval_reason()}"


async def answer_to_a_denial(agent, folder):
    async with (
        Replica(agent, name="a", data=folder, listen="127.0.0.1:0", new=True) as replica,
        httpx.AsyncClient(base_url=f"http://{replica.address}", trust_env=False, timeout=90) as http,
    ):
        message = {"id": "1", "role": "user", "parts": [{"type": "text", "text": "go"}]}
        await http.post("/ai-sdk/reply", json={"id": "ada", "messages": [message]})
        messages = (await http.get("/ai-sdk/reply/ada/messages")).json()["messages"]
        (part,) = (part for part in messages[-1]["parts"] if "approval" in part)
        part |= {
            "state": "approval-responded",
            "approval": part["approval"] | {"approved": False, "reason": "too dear"},
        }
        await http.post("/ai-sdk/reply", json={"id": "ada", "messages": messages})
        return (await http.get("/chat/reply/ada")).json()["turns"][-1]["answer"]


async def test_a_sync_handler_in_a_worker_process_reads_it(tmp_path):
    assert await answer_to_a_denial(isolated, tmp_path) == "|False|too dear"


def langgraph(pay):
    adapter = require("actonce.integrations.langgraph")
    from langchain_core.messages import AIMessage
    from langgraph.graph import START, MessagesState, StateGraph
    from langgraph.prebuilt import ToolNode

    builder = StateGraph(MessagesState).add_node("tools", ToolNode([pay])).add_edge(START, "tools")
    graph = adapter.durable(builder.compile(interrupt_before=["tools"]), reads=["pay"])
    state = {"messages": [AIMessage("", tool_calls=[{"name": "pay", "args": {"euros": 40}, "id": "1"}])]}
    return lambda approver, is_async: (graph.ainvoke if is_async else graph.invoke)(state, approve=approver)


def pydantic_ai_by_signals(pay):
    adapter = require("actonce.integrations.pydantic_ai")
    import pydantic_ai as ai

    tools = [ai.Tool(pay, requires_approval=True)]
    desk = ai.Agent(
        "test", name="desk", tools=tools, capabilities=[adapter.ActonceDurability(reads=["pay"], approvals=True)]
    )
    return lambda approver, is_async: (desk.run if is_async else desk.run_sync)("go")


HISTORIES = {
    langgraph: lambda result: result["messages"],
    openai_agents: lambda result: result.to_input_list(),
    pydantic_ai: lambda result: result.all_messages(),
    pydantic_ai_by_signals: lambda result: result.all_messages(),
}


@pytest.mark.parametrize("is_async", [True, False])
@pytest.mark.parametrize("framework", HISTORIES)
async def test_an_adapter_tells_its_model(framework, is_async, tmp_path):
    def pay(euros: int) -> str:
        """Pays."""
        raise AssertionError("it was denied")

    def reply(ctx, message):
        with asyncio.Runner():  # closes the event loop that PydanticAI would leave to the thread
            return str(HISTORIES[framework](run(lambda request: ctx.wait_for(request.signal), False)))

    async def reply_async(ctx, message):
        return str(HISTORIES[framework](await run(lambda request: ctx.wait_for(request.signal), True)))

    run = framework(pay)
    agent = new_agent("bot")
    agent.task("reply", retries=0)(reply_async if is_async else reply)
    agent.chat("reply")
    assert "too dear" in await answer_to_a_denial(agent, tmp_path)
