"""Private parts of LangGraph and LangChain that no test of a feature would miss."""

import threading
from unittest.mock import Mock

import pytest
from tests.agents import new_agent
from tests.marks import require

from actonce.integrations.effects import effect

pytestmark = pytest.mark.slow


def test_our_copies_of_the_constants_of_langgraph_equal_its_own():
    theirs = require("langgraph._internal._constants")
    from actonce.integrations.langgraph import graph, resuming

    assert (resuming.INTERRUPT, resuming.RETURN) == (theirs.INTERRUPT, theirs.RETURN)
    assert graph._is_for_subgraph({"configurable": {theirs.CONFIG_KEY_CHECKPOINTER: None}})


def hooks_around(tool, run_agent):
    """Call the tool in a durable graph. Return the type and the thread of each hook around it."""
    from langchain_core.messages import AIMessage
    from langgraph.graph import START, MessagesState, StateGraph
    from langgraph.prebuilt import ToolNode

    from actonce.integrations.langgraph import durable

    builder = StateGraph(MessagesState).add_node("tools", ToolNode([tool])).add_edge(START, "tools")
    graph = durable(builder.compile(), reads=["search"])
    agent = new_agent("bot")
    hooks = []

    @agent.around
    def note(call):
        if "search" in call.name:
            hooks.append((call.type, threading.get_ident()))
        yield

    @agent.task("job", retries=0, conversation=str)
    async def job(ctx, _):
        await graph.ainvoke({"messages": [AIMessage("", tool_calls=[{"name": "search", "args": {}, "id": "1"}])]})

    run_agent(agent).submit("job", "ada").result()
    return hooks


def search_tool(**methods):
    base = require("langchain_core.tools").BaseTool
    return type("Search", (base,), {"__module__": __name__, **methods})(name="search", description="Search.")


def test_a_tool_class_with_a_sync_method_is_hooked_in_its_own_thread(run_agent):
    threads = []
    tool = search_tool(_run=lambda self: threads.append(threading.get_ident()))
    assert hooks_around(tool, run_agent)[-1] == ("function", threads[0])


@pytest.mark.parametrize("method", ["_run", "_arun"])
def test_a_tool_class_whose_method_is_an_effect_is_hooked_only_as_that(run_agent, method):
    def run(self):
        return "found"

    async def arun(self):
        return "found"

    tool = search_tool(**{"_run": run, method: effect(name="search")(run if method == "_run" else arun)})
    assert {kind for kind, _ in hooks_around(tool, run_agent)} == {"effect"}


def test_an_answer_that_is_played_back_takes_no_permit():
    answer = require("langchain_core.messages").AIMessage("recorded")
    from actonce.integrations.langgraph.playback import Playback
    from actonce.integrations.langgraph.quota import Charges

    run = Mock()
    Playback(answer=answer).invoke("hello", {"callbacks": Charges(run, "llm").handlers})
    run.on_loop.assert_not_called()


def test_the_type_that_a_model_reports_is_no_part_of_its_request():
    answer = require("langchain_core.messages").AIMessage("recorded")
    from actonce.integrations.langgraph.models import _request
    from actonce.integrations.langgraph.playback import Playback

    def request_of(reported):
        class Model(Playback):
            @property
            def _llm_type(self):
                return reported

        return _request("generate", Model(answer=answer), [], {})

    assert request_of("old") == request_of("new")
