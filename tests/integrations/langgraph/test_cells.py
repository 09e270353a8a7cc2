"""A graph's thread and its open approval move with their conversation. Its store does not."""

import operator
import threading
from typing import Annotated, TypedDict

import pytest
from tests.agents import new_agent

pytest.importorskip("langgraph")

from langgraph.checkpoint.memory import InMemorySaver
from langgraph.config import get_store
from langgraph.graph import START, StateGraph
from langgraph.types import interrupt
from tests.nats_cluster import WAIT_S
from tests.real_cells import RealCells, moving

from actonce import TaskFailed
from actonce.integrations.langgraph import durable
from actonce.integrations.langgraph.session import marker_name
from actonce.model.home_only import IMPORT_MARKERS

pytestmark = pytest.mark.slow


class State(TypedDict):
    said: Annotated[list[str], operator.add]


def respond(state):
    if state["said"][-1] == "remember":
        get_store().put(("users",), "name", {"name": "Ada"})
    return {"said": ["bought" if state["said"][-1] == "buy" and interrupt("Sure?") else "ok"]}


def test_an_approval_is_given_after_a_split(tmp_path):
    chat = moving("chat/")
    asked = threading.Event()
    plain = StateGraph(State).add_node(respond).add_edge(START, "respond").compile(checkpointer=InMemorySaver())
    plain.invoke({"said": ["hello"]}, {"configurable": {"thread_id": "old"}})

    def bot(_):
        agent = new_agent("bot")
        graph = durable(plain)

        @agent.task("chat")
        async def answer(ctx, text):
            async def approve(request):
                asked.set()
                return await ctx.wait_for("approval")

            return (await graph.ainvoke({"said": [text]}, approve=approve))["said"]

        return agent

    with RealCells(bot, tmp_path) as cells:
        cells.result(cells.home, "chat", "hi", conversation=chat)
        with pytest.raises(TaskFailed, match="import old threads before"):
            cells.result(cells.home, "chat", "hi", conversation="old")
        cells.call(cells.home.submit, "chat", "buy", key="buy", conversation=chat)
        assert asked.wait(WAIT_S)
        cells.split()
        cells.call(cells.call(cells.two.submit, "chat", "buy", key="buy", conversation=chat).signal, "approval", True)
        assert cells.result(cells.two, "chat", "bye", conversation=chat) == ["hi", "ok", "buy", "bought", "bye", "ok"]
        with pytest.raises(TaskFailed, match=r"langgraph.*use ctx\.conversation"):
            cells.result(cells.two, "chat", "remember", conversation=chat)


def test_the_check_for_cells_knows_the_markers_of_imports():
    assert marker_name("ada").startswith(IMPORT_MARKERS)
