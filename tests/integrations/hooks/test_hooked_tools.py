"""The tools of each framework run inside the agent's hooks, in whichever thread the framework calls them."""

import asyncio
import threading
from contextvars import ContextVar

import pytest
from tests.agents import new_agent
from tests.marks import require

from actonce.integrations.effects import effect

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("is_async", [True, False], ids=["async", "sync"])]

inside = ContextVar("inside")


@pytest.fixture
def app():
    """An agent with a hook, three tools, and the innermost call that each finds around itself in its thread."""
    agent = new_agent("bot")
    seen = {}

    @agent.around
    def locate(call):
        token = inside.set((call, threading.get_ident()))
        try:
            yield
        finally:
            inside.reset(token)

    def note(name):
        call, thread = inside.get()
        seen[name] = (call.type, name in call.name) if call.is_async or thread == threading.get_ident() else None
        return "done"

    def read() -> str:
        """Read."""
        return note("read")

    async def fetch() -> str:
        """Fetch."""
        return note("fetch")

    @effect
    def pay() -> str:
        """Pay."""
        return note("pay")

    return agent, [read, fetch, pay], note, seen


def run(run_agent, agent, is_async, start_async, start_sync):
    async def job_async(ctx, _):
        await start_async()

    def job_sync(ctx, _):
        with asyncio.Runner():  # closes the event loop that a framework would leave in this thread
            start_sync()

    agent.task("job", retries=0, conversation=str)(job_async if is_async else job_sync)
    run_agent(agent).submit("job", "ada").result()


def test_pydantic_ai(run_agent, app, is_async):
    pydantic_ai = require("pydantic_ai")
    from pydantic_ai.models.test import TestModel

    from actonce.integrations.pydantic_ai import ActonceDurability

    agent, tools, _, seen = app
    bot = pydantic_ai.Agent(TestModel(), tools=tools, capabilities=[ActonceDurability(reads=["fetch", "read"])])
    run(run_agent, agent, is_async, lambda: bot.run("go"), lambda: bot.run_sync("go"))
    assert seen["read"] == ("function", True)
    assert (seen["fetch"][0], seen["pay"]) == ("step", ("effect", True))


def test_openai_agents(run_agent, app, is_async):
    agents = require("agents")
    from agents.testing import ScriptedModel, assistant_message, function_call

    from actonce.integrations import openai_agents as runner

    agent, tools, _, seen = app
    calls = [function_call(tool.__name__, "{}", call_id=tool.__name__) for tool in tools]
    model = ScriptedModel([calls, [assistant_message("done")]])
    bot = agents.Agent(name="bot", model=model, tools=list(map(agents.function_tool, tools)))
    options = {"reads": ["read", "fetch"], "run_config": agents.RunConfig(tracing_disabled=True)}
    run(
        run_agent,
        agent,
        is_async,
        lambda: runner.run(bot, "go", **options),
        lambda: runner.run_sync(bot, "go", **options),
    )
    assert seen == {"read": ("function", True), "fetch": ("step", True), "pay": ("effect", True)}


def test_langgraph(run_agent, app, is_async):
    require("langgraph")
    from langchain_core.messages import AIMessage
    from langchain_core.tools import BaseTool
    from langgraph.graph import START, MessagesState, StateGraph
    from langgraph.prebuilt import ToolNode

    from actonce.integrations.langgraph import durable

    agent, tools, note, seen = app

    class Search(BaseTool):
        name: str = "search"
        description: str = "Search."

        def _run(self):
            return note("search")

    names = ["read", "pay", "search", *(["fetch"] if is_async else [])]

    def plan(state):
        note("plan")
        return {"messages": [AIMessage("", tool_calls=[{"name": name, "args": {}, "id": name} for name in names])]}

    builder = StateGraph(MessagesState).add_sequence([plan, ("tools", ToolNode([*tools, Search()]))])
    graph = durable(builder.add_edge(START, "plan").compile(), reads=["fetch", "read", "search"])
    run(run_agent, agent, is_async, lambda: graph.ainvoke({"messages": []}), lambda: graph.invoke({"messages": []}))
    assert seen == {name: ("effect" if name == "pay" else "function", True) for name in ["plan", *names]}
