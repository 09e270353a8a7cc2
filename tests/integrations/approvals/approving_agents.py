"""An agent on each framework, with a tool that needs an approval."""

from tests.marks import require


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
