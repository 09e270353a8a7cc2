"""`explore` with the loop and the three adapters. Each function returns a handler whose model refunds an order."""

import asyncio
from typing import TypedDict
from uuid import uuid4

import pytest
from tests.agents import new_agent
from tests.marks import require

from actonce.testing import explore

pytestmark = pytest.mark.slow
refunds = []


async def refund(order: int) -> str:
    """Refund an order."""
    refunds.append(order)
    return f"refund-{len(refunds)}"


class State(TypedDict):
    answer: object


def loop():
    require("openai")
    from actonce.loop import run_turn

    async def pay_back(ctx, order: int) -> str:
        """Refund an order."""
        return await ctx.effect("refund", refund, order)

    async def model(ctx, messages):
        if messages[-1]["role"] == "tool":
            return {"content": messages[-1]["content"]}
        return {"tool_calls": [{"id": uuid4().hex, "function": {"name": "pay_back", "arguments": '{"order": 7}'}}]}

    async def handler(ctx, text):
        return await run_turn(ctx, text, prompt="Help.", tools=[pay_back], client=model, model="fake")

    return handler


def langgraph():
    graphs = require("langgraph.graph")
    from actonce.integrations.langgraph import durable, effect

    pay_back = effect(refund)

    async def model(state):
        return {"answer": 7}

    async def tool(state):
        return {"answer": await pay_back(state["answer"])}

    graph = durable(graphs.StateGraph(State).add_sequence([model, tool]).add_edge(graphs.START, "model").compile())

    async def handler(ctx, text):
        return (await graph.ainvoke({"answer": text}))["answer"]

    return handler


def openai_agents():
    sdk = require("agents")
    scripts = require("agents.testing")
    from actonce.integrations.openai_agents import effect, run

    def respond(call):
        if call.input[-1].get("type") == "function_call_output":
            return [scripts.assistant_message(call.input[-1]["output"])]
        return [scripts.function_call("refund", {"order": 7}, call_id=uuid4().hex)]

    tool = sdk.function_tool(effect(refund))

    async def handler(ctx, text):
        model = scripts.ScriptedModel([scripts.ModelStep.respond(respond)] * 2)
        assistant = sdk.Agent(name="Desk", model=model, tools=[tool])
        return (await run(assistant, text, run_config=sdk.RunConfig(tracing_disabled=True))).final_output

    return handler


def pydantic_ai():
    library = require("pydantic_ai")
    from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart
    from pydantic_ai.models.function import FunctionModel

    from actonce.integrations.pydantic_ai import ActonceDurability, effect

    async def model(messages, info):
        if len(messages) == 1:
            return ModelResponse([ToolCallPart("refund", {"order": 7})])
        return ModelResponse([TextPart(messages[-1].parts[0].content)])

    desk = library.Agent(FunctionModel(model), name="desk", tools=[effect(refund)], capabilities=[ActonceDurability()])

    async def handler(ctx, text):
        return (await desk.run(text)).output

    return handler


@pytest.mark.parametrize("make_handler", [loop, langgraph, openai_agents, pydantic_ai])
@pytest.mark.parametrize("sample", [6, pytest.param(None, marks=pytest.mark.soak)])
def test_an_order_is_refunded_once(make_handler, sample):
    agent = new_agent("shop")
    agent.task("chat")(make_handler())

    def scenario(bot):
        refunds.clear()
        assert bot.submit("chat", "Refund order 7.").result() == "refund-1"
        assert refunds == [7]

    assert explore(agent, scenario, sample=sample).takeovers


def test_a_node_that_gathers_payments_pays_each_once():
    graphs = require("langgraph.graph")
    from actonce.integrations.langgraph import durable, effect

    pay_back = effect(refund)

    async def look_up_and_pay(order):
        await asyncio.sleep(order / 4)
        return await pay_back(order)

    async def payroll(state):
        return {"answer": await asyncio.gather(*map(look_up_and_pay, (1, 2, 3)))}

    graph = durable(graphs.StateGraph(State).add_node(payroll).add_edge(graphs.START, "payroll").compile())
    agent = new_agent("office")

    @agent.task("payday")
    async def payday(ctx, _):
        await graph.ainvoke({"answer": None})

    def scenario(bot):
        refunds.clear()
        bot.submit("payday")
        assert len(set(refunds)) == len(refunds), "paid twice"

    explore(agent, scenario, faults=["rerun"])
