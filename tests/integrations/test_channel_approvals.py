"""Each adapter puts its tool approvals to a chat's buttons, with a restart while the question is open."""

import asyncio

import pytest
from tests.agents import new_agent
from tests.marks import require
from tests.runtime.channels.bots import running
from tests.runtime.channels.services import serving

pytestmark = pytest.mark.slow


def langgraph(pay):
    adapter = require("actonce.integrations.langgraph")
    from langgraph.graph import START, MessagesState, StateGraph
    from langgraph.types import interrupt

    def node(state):
        if interrupt({"euros": 40}):
            pay(40)

    graph = adapter.durable(StateGraph(MessagesState).add_node("pay", node).add_edge(START, "pay").compile())
    return lambda approver, is_async: (graph.ainvoke if is_async else graph.invoke)({"messages": []}, approve=approver)


def openai_agents(pay):
    adapter = require("actonce.integrations.openai_agents")
    import agents
    from agents import testing

    steps = [[testing.function_call("pay", {"euros": 40}, call_id="1")], [testing.assistant_message("done")]]
    tools = [agents.function_tool(pay, needs_approval=True)]
    desk = agents.Agent("desk", model=testing.ScriptedModel(steps * 2), tools=tools)
    config = agents.RunConfig(tracing_disabled=True)
    return lambda approver, is_async: (adapter.run if is_async else adapter.run_sync)(
        desk, "go", reads=["pay"], approve=approver, run_config=config
    )


def pydantic_ai(pay):
    adapter = require("actonce.integrations.pydantic_ai")
    import pydantic_ai as ai

    tools = [ai.Tool(pay, requires_approval=True)]
    desk = ai.Agent("test", name="desk", tools=tools, capabilities=[adapter.ActonceDurability(reads=["pay"])])
    return lambda approver, is_async: (desk.run if is_async else desk.run_sync)(
        "go", capabilities=[adapter.Approvals(approver)]
    )


@pytest.mark.parametrize("is_async", [True, False])
@pytest.mark.parametrize("framework", [langgraph, openai_agents, pydantic_ai])
def test_only_the_approved_call_runs(framework, is_async, tmp_path):
    paid = []

    def pay(euros: int) -> str:
        paid.append(euros)
        return "paid"

    def handle(ctx, message):
        with asyncio.Runner():  # closes the event loop that PydanticAI would leave to the thread
            run(channel.approver(ctx, message), False)

    async def handle_async(ctx, message):
        await run(channel.approver(ctx, message), True)

    run = framework(pay)
    agent = new_agent("bot")
    with serving("telegram") as server:
        channel = server.declare(agent)
        channel.on_message(retries=0)(handle_async if is_async else handle)
        with running(agent, tmp_path / "a") as client:
            denied, approved = (f"telegram/{server.key(chat, server.say(chat, 'go'))}" for chat in ("101", "101"))
            server.click(server.question(1), "Deny")
            client.result(denied, 90)
            question = server.question(2)
            server.poll(lambda: client.tasks(waiting_for="signal"))
        assert paid == []
        with running(agent, tmp_path / "a") as client:
            server.click(question, "Approve")
            client.result(approved, 90)
    assert question.text.startswith('Run pay?\n{"euros":')
    assert (len(paid), len(server.posts)) == (1, 2)
