"""An erasure reaches the cache of LangGraph threads."""

import pytest
from tests.agents import new_agent

pytest.importorskip("langgraph")

from langgraph.graph import START, MessagesState, StateGraph

from actonce.integrations.langgraph import durable, history
from actonce.testing import Harness

pytestmark = pytest.mark.slow


def test_an_erased_thread_leaves_the_cache():
    async def think(state):
        return {"messages": [("ai", "noted")]}

    graph = durable(StateGraph(MessagesState).add_node(think).add_edge(START, "think").compile())
    agent = new_agent("kevin")

    @agent.task("chat")
    async def chat(ctx, text):
        await graph.ainvoke({"messages": [("user", text)]})
        if text == "forget me":
            await ctx.erase_conversation()

    def cached():
        return repr(history._cache._histories)

    with Harness(agent) as harness:
        for key, text in [("ada", "passport-X7741"), ("bob", "green tea")] * 2:
            harness.submit("chat", text, conversation=key).result()
        assert "passport-X7741" in cached()
        harness.submit("chat", "forget me", conversation="ada").result()
        harness.skip("1h")
        assert "passport-X7741" not in cached()
        assert "green tea" in cached()
