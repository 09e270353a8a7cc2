"""Each adapter pays once for one yes, whatever happens to the network."""

import asyncio

import pytest
from tests.agents import new_agent
from tests.marks import others_soak, require
from tests.runtime.harness import run
from tests.simulation.guards.storm import Storm

from actonce import current_context
from actonce.sim.feed import FeedSink


async def pay(number: int) -> str:
    """Pays an invoice."""
    await current_context().post("bank", f"payment {number}", key="payment")
    return "paid"


def ask(request):
    return current_context().wait_for(request.signal)


def langgraph():
    adapter = require("actonce.integrations.langgraph")
    from langchain_core.messages import AIMessage
    from langgraph.graph import START, MessagesState, StateGraph
    from langgraph.prebuilt import ToolNode

    async def model(state):
        await asyncio.sleep(1)
        call = {"name": "pay", "args": {"number": int(state["messages"][0].content)}, "id": "1"}
        return {"messages": [AIMessage("", tool_calls=[call])]}

    builder = StateGraph(MessagesState).add_sequence([model, ("tools", ToolNode([pay]))]).add_edge(START, "model")
    graph = adapter.durable(builder.compile(interrupt_before=["tools"]), reads=["pay"])
    return lambda number: graph.ainvoke({"messages": [str(number)]}, approve=ask)


def openai_agents():
    adapter = require("actonce.integrations.openai_agents")
    import agents
    from agents import testing

    def respond(call):
        if len(call.input) > 1:
            return [testing.assistant_message("done")]
        return [testing.function_call("pay", {"number": int(call.input[0]["content"])}, call_id="1")]

    model = testing.ScriptedModel([testing.ModelStep.respond(respond)] * 1_000)
    desk = agents.Agent("desk", model=model, tools=[agents.function_tool(pay, needs_approval=True)])
    config = agents.RunConfig(tracing_disabled=True)
    return lambda number: adapter.run(desk, str(number), reads=["pay"], approve=ask, run_config=config)


def pydantic_ai():
    adapter = require("actonce.integrations.pydantic_ai")
    import pydantic_ai as ai
    from pydantic_ai.models.function import FunctionModel

    async def model(messages, info):
        await asyncio.sleep(1)
        if len(messages) > 1:
            return ai.ModelResponse([ai.TextPart("done")])
        return ai.ModelResponse([ai.ToolCallPart("pay", {"number": int(messages[0].parts[0].content)})])

    tools = [ai.Tool(pay, requires_approval=True)]
    desk = ai.Agent(
        FunctionModel(model), name="desk", tools=tools, capabilities=[adapter.ActonceDurability(reads=["pay"])]
    )
    return lambda number: desk.run(str(number), capabilities=[adapter.Approvals(ask)])


async def miscounted_in_a_storm(framework, guard, seed, **options):
    def make(world, feed):
        agent = new_agent("desk", guard=guard)
        agent.sink("bank", FeedSink(feed, world))
        answer = framework()

        @agent.task("pay")
        async def handle(ctx, number):
            await answer(number)

        return agent

    storm = Storm(make, seed)
    await storm.blow(lambda number: storm.order("pay", number, approval="approval"), **options)
    return storm.miscounted({f"payment {number}" for number in range(storm.requests)})


@pytest.mark.parametrize("framework", others_soak([langgraph, openai_agents, pydantic_ai], but=[langgraph]))
@pytest.mark.seeds(slow=[1], soak=range(2, 12))
def test_no_payment_is_doubled_or_lost_under_partitions_kills_and_a_deploy(framework, seed):
    assert run(miscounted_in_a_storm, framework, "majority", seed) == {}


@pytest.mark.slow
def test_without_the_guard_the_same_faults_double_a_payment():
    assert 2 in run(lambda: miscounted_in_a_storm(pydantic_ai, "available", 1, long_cut_s=5)).values()
