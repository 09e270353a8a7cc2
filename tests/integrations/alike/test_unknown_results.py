"""A model learns that an action without a known result was carried out. The program's own code gets no made-up one."""

import threading

import pytest
from tests.integrations.alike.frameworks import FRAMEWORKS, Reply, chat_agent, run_turn
from tests.integrations.loop.mcp_servers import SEND, Server, agent_with, offering
from tests.marks import require
from tests.starter.tool_turns import agent_of, turn_of

from actonce import TaskFailed
from actonce.integrations.effects import CONFIRMED, effect
from actonce.testing import Harness

pytestmark = pytest.mark.slow


def confirmed_without_result(agent, *payload):
    with Harness(agent) as bot:
        bot.crash(at="during effect")
        task = bot.submit("reply", *payload)
        task.resolve("posted")
        return task.result(within="1h")


@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_a_result_that_cannot_be_stored_is_no_failure_for_the_model(framework):
    paid = []

    @effect
    async def pay():
        paid.append(40)
        return threading.Lock()

    told = run_turn(framework(lambda answers: Reply(answers[0]) if answers else Reply(calls=[("pay", {})]), [pay]))
    assert (told == CONFIRMED or told.startswith("<unlocked"), paid) == (True, [40])


@pytest.mark.parametrize("shape", [lambda result: result, lambda result: {"receipt": result}])
def test_a_tool_of_the_loop_may_pass_an_unknown_result_on(shape):
    async def pay(ctx):
        return shape(await ctx.effect("pay", lambda: "R-1"))

    async def reply(ctx, _):
        return await turn_of(ctx, [pay], ("pay", {}))

    assert CONFIRMED in confirmed_without_result(agent_of(reply))


def test_an_mcp_call_that_is_confirmed_without_a_result_was_carried_out():
    require("mcp")
    assert confirmed_without_result(agent_with([offering(Server())], SEND)) == [CONFIRMED]


def graph_agent(result, *, uses_it):
    graphs = require("langgraph.graph")

    @effect
    async def pay() -> str:
        return result

    async def node(state):
        receipt = await pay()
        return {"messages": [("ai", f"Paid: {receipt}" if uses_it else "Paid.")]}

    builder = graphs.StateGraph(graphs.MessagesState).add_node(node).add_edge(graphs.START, "node")
    graph = require("actonce.integrations.langgraph").durable(builder.compile())

    async def reply(ctx, message):
        return (await graph.ainvoke({"messages": []}))["messages"][-1].text

    return chat_agent(reply, retries=0)


def test_a_node_may_ignore_an_unknown_result():
    assert confirmed_without_result(graph_agent("R-1", uses_it=False), {"chat": "ada"}) == "Paid."


def test_a_node_cannot_use_a_result_that_no_operator_has_given():
    with pytest.raises(TaskFailed, match="is unknown, although the side effect has happened"):
        confirmed_without_result(graph_agent("R-1", uses_it=True), {"chat": "ada"})


def test_a_node_cannot_use_a_result_that_was_not_stored():
    with Harness(graph_agent(threading.Lock(), uses_it=True)) as bot, pytest.raises(TaskFailed, match="is unknown"):
        bot.submit("reply", {"chat": "ada"}).result()
