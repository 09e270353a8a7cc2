"""A turn whose tool results overflow the model does not fail the next turns, whatever client its node calls."""

import pytest
from tests.agents import new_agent
from tests.marks import require

from actonce.testing import Harness

pytestmark = pytest.mark.slow

CONTEXT_CHARS = 32_000
LINE = "A line of the handbook. "


class BadRequest(Exception):
    status_code = 400


def handbook(*, is_sync=False):
    """Return an agent, and the list of what its model has read. Page 9 is refused by the handbook's own server."""
    graphs, prebuilt = require("langgraph.graph"), require("langgraph.prebuilt")
    messages = require("langchain_core.messages")
    read = []

    @require("langchain_core.tools").tool
    def search(page: int) -> str:
        """Search the handbook."""
        if page == 9:
            raise BadRequest("no such page")
        return LINE * 300

    def model(state):
        read.append("".join(message.content for message in state["messages"]))
        if len(read[-1]) > CONTEXT_CHARS:
            raise BadRequest("the request exceeds the model's context length")
        last = state["messages"][-1]
        pages = {"Search all": range(6), "Search one": [7]}.get(last.content, [])
        if getattr(last, "tool_call_id", "") == "c7":
            pages = [9]
        calls = [{"id": f"c{page}", "name": "search", "args": {"page": page}} for page in pages]
        return {"messages": [messages.AIMessage("Gladly.", tool_calls=calls)]}

    async def async_model(state):
        return model(state)

    graph = graphs.StateGraph(graphs.MessagesState).add_node("model", model if is_sync else async_model)
    graph.add_node("tools", prebuilt.ToolNode([search])).add_edge(graphs.START, "model").add_edge("tools", "model")
    graph.add_conditional_edges("model", prebuilt.tools_condition)
    assistant = require("actonce.integrations.langgraph").durable(graph.compile(), reads=["search"])

    def reply(ctx, message):
        return assistant.invoke({"messages": [("user", message["text"])]})["messages"][-1].content

    async def async_reply(ctx, message):
        return (await assistant.ainvoke({"messages": [("user", message["text"])]}))["messages"][-1].content

    agent = new_agent("assistant")
    agent.chat("reply")
    agent.task("reply", conversation=lambda message: "ada", retries=0)(reply if is_sync else async_reply)
    return agent, read


def states_after(agent, *texts):
    with Harness(agent) as bot:
        return [bot.submit("reply", {"chat": "ada", "text": text}).state for text in texts]


@pytest.mark.parametrize("is_sync", [False, True])
def test_the_next_message_gets_its_answer(is_sync):
    agent, read = handbook(is_sync=is_sync)
    assert states_after(agent, "Hello", "Search all", "Never mind", "Hello?") == ["done", "failed", "done", "done"]
    assert read[-1].count("This call has run to its end") == 6


def test_a_request_that_a_tools_service_refuses_shortens_nothing():
    agent, read = handbook()
    assert states_after(agent, "Search one", "Never mind") == ["failed", "done"]
    assert LINE in read[-1]
