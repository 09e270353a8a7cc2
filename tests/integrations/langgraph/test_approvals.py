"""`approve=` answers a graph's interrupts."""

import json
import threading

import pytest
from tests.agents import new_agent

pytest.importorskip("langgraph")

from langchain_core.language_models.fake_chat_models import FakeMessagesListChatModel
from langchain_core.messages import AIMessage
from langchain_core.tools import tool
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.prebuilt import ToolNode
from langgraph.types import interrupt

from actonce import Context
from actonce.integrations.langgraph import durable
from actonce.testing import Harness

pytestmark = pytest.mark.slow

CALLS = AIMessage("", tool_calls=[{"name": "pay", "args": {"cents": cents}, "id": str(cents)} for cents in (1, 2, 3)])


def converse(graph, way, first):
    """Deny the first request, approve the second, and let the third expire, with a crash at each."""
    agent = new_agent("approvals")
    requests = {}
    input = {"messages": [first]}

    def approver(ctx):
        def approve(request):
            assert way == "events" or ctx.in_main_flow
            requests[request.signal] = (request.tool, json.loads(request.arguments))
            return ctx.wait_for(request.signal, timeout="1h")

        return approve

    def results(state):
        assert "__interrupt__" not in state
        return [
            text for _, text in sorted((one.tool_call_id, one.text) for one in state["messages"] if one.type == "tool")
        ]

    async def run(ctx: Context, _):
        if way == "ainvoke":
            return results(await graph.ainvoke(input, approve=approver(ctx)))
        events = [event async for event in graph.astream_events(input, approve=approver(ctx))]
        return results(events[-1]["data"]["output"])

    def run_sync(ctx, _):
        output = graph.invoke(input, approve=approver(ctx), version="v2")
        assert not output.interrupts
        return results(output.value)

    agent.task("chat", retries=0)(run_sync if way == "invoke" else run)
    with Harness(agent) as bot:
        task = bot.submit("chat", conversation="ada")
        for answer in ("too much", True):
            bot.crash()
            task.signal(list(requests)[-1], answer)
        bot.skip("2h")
        result = task.result()
    assert list(requests.values()) == [("pay", {"cents": cents}) for cents in (1, 2, 3)]
    return result


@pytest.mark.parametrize("way", ["invoke", "ainvoke", "events"])
def test_each_of_parallel_tools_gets_its_own_answer(way):
    last_has_asked = threading.Event()

    @tool
    def pay(cents: int):
        """The last call is the first to ask."""
        assert cents == 3 or last_has_asked.wait(30)
        try:
            return repr(interrupt({"cents": cents}))
        finally:
            last_has_asked.set()

    graph = durable(
        StateGraph(MessagesState).add_node(ToolNode([pay])).add_edge(START, "tools").compile(), reads=["pay"]
    )
    assert converse(graph, way, CALLS) == ["False", "True", "False"]


def test_a_request_for_several_actions_gets_a_decision_for_each():
    def review(state):
        decisions = interrupt({"action_requests": CALLS.tool_calls, "review_configs": []})["decisions"]
        return {
            "messages": [
                {"role": "tool", "tool_call_id": str(number), "content": one["type"]}
                for number, one in enumerate(decisions)
            ]
        }

    graph = durable(StateGraph(MessagesState).add_node(review).add_edge(START, "review").compile())
    assert converse(graph, "ainvoke", "pay") == ["reject", "approve", "reject"]


@pytest.mark.parametrize("options", [{}, {"interrupt_mode": "per_call"}])
def test_the_middleware_of_langchain_is_answered(options):
    agents = pytest.importorskip("langchain.agents")

    class Model(FakeMessagesListChatModel):
        def bind_tools(self, tools, **options):
            return self

    @tool
    def pay(cents: int):
        """Pays."""
        return "paid"

    review = agents.middleware.HumanInTheLoopMiddleware({"pay": True}, **options)
    graph = durable(
        agents.create_agent(Model(responses=[CALLS, AIMessage("done")]), [pay], middleware=[review]), reads=["pay"]
    )
    denied, approved, expired = converse(graph, "ainvoke", "pay")
    assert ("too much" in denied, approved, "Nobody approved" in expired) == (True, "paid", True)


def test_each_round_of_a_loop_around_a_graph_gets_its_own_answer():
    builder = StateGraph(MessagesState).add_node("draft", lambda state: {"messages": [("ai", "draft")]})
    graph = durable(builder.add_edge(START, "draft").compile())
    agent = new_agent("drafts")

    @agent.task("review")
    async def review(ctx: Context, topics):
        answers = []
        for topic in topics:
            await graph.ainvoke({"messages": [("user", topic)]})
            answers.append(await ctx.wait_for("verdict"))
        return answers

    with Harness(agent) as bot:
        task = bot.submit("review", ["a", "b", "c"], conversation="ada")
        for answer in "abc":
            bot.crash()
            task.signal("verdict", answer, key=answer)
        assert task.result() == ["a", "b", "c"]
