"""The detector is silent on durable runs of the three frameworks, whose tools may change only the run's state."""

import asyncio
import time
import uuid
from dataclasses import dataclass, field
from typing import TypedDict

import pytest
from tests.agents import new_agent
from tests.integrations.state.state_apps import OpenAI, Pydantic, state
from tests.marks import require

from actonce import TaskFailed
from actonce.testing import Harness

pytestmark = pytest.mark.slow


@pytest.fixture(params=[Pydantic, OpenAI])
def kit(request):
    return request.param()


@dataclass
class Basket:
    items: list = field(default_factory=list)


async def approve(*calls):
    return True


def strictly(job):
    agent = new_agent("shop")
    agent.task("job", retries=0, conversation=lambda payload: "ada")(job)
    with Harness(agent, strict=True) as bot:
        return bot.submit("job").result(within="1d")


def test_tools_may_read_the_clock_and_change_the_state(kit):
    async def job(ctx, payload):
        basket = Basket()

        async def add(run, item: str) -> str:
            basket.items.append(item)
            await asyncio.sleep(0)
            return str(uuid.uuid4())

        def stamp(run) -> str:
            state(run).items.append("stamp")
            return str(time.time())

        desk = kit.agent(["add a, add b", "stamp"], [kit.tool(add), kit.tool(stamp)])
        await kit.run(ctx, desk, basket, approve)
        await ctx.sleep("1h")
        return sorted(basket.items)

    assert strictly(job) == ["a", "b", "stamp"]


def test_a_tool_that_changes_a_variable_outside_the_state_fails(kit):
    async def job(ctx, payload):
        added = []

        async def add(run, item: str) -> str:
            added.append(item)
            return item

        await kit.run(ctx, kit.agent(["add a"], [kit.tool(add)]), Basket(), approve)

    with pytest.raises(TaskFailed, match="changes the handler's variable `added` through a closure"):
        strictly(job)


def test_a_client_that_sets_up_its_database_is_not_named(tmp_path):
    session = require("agents").SQLiteSession

    async def job(ctx, payload):
        session("ada", tmp_path / "chats.db").close()
        return "opened"

    assert strictly(job) == "opened"


class State(TypedDict):
    stamps: list


def test_nodes_may_read_the_clock():
    graphs = require("langgraph.graph")
    adapter = require("actonce.integrations.langgraph")

    async def first(state):
        return {"stamps": [time.time()]}

    def second(state):
        return {"stamps": [*state["stamps"], str(uuid.uuid4())]}

    builder = graphs.StateGraph(State).add_sequence([first, second]).set_entry_point("first")
    graph = adapter.durable(builder.compile())

    async def job(ctx, payload):
        found = await graph.ainvoke({"stamps": []})
        await ctx.sleep("1h")
        return len(found["stamps"])

    assert strictly(job) == 2
