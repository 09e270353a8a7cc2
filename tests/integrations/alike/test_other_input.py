"""An agent run, a subgraph or a `@task` does not get the saved work of a call with other input."""

import itertools
from contextlib import nullcontext, suppress
from datetime import UTC, datetime
from uuid import uuid4

import pytest
from tests.integrations.alike.frameworks import Reply, chat_agent, openai_agents, pydantic_ai
from tests.marks import require

from actonce import TaskFailed
from actonce.features.replay.stated_inputs import StatedInput
from actonce.testing import Harness

pytestmark = pytest.mark.slow

STOP = "has begun with other input than this run gives it"


def numbered_answers():
    numbers = itertools.count(1)
    return lambda *_: f"answer {next(numbers)}"


def in_the_main_flow(framework):
    answer = numbered_answers()
    ask = framework(lambda _: Reply(answer()), [])

    async def work(prompt, then):
        return await then(await ask(prompt()))

    return work


def pydantic_run():
    return in_the_main_flow(pydantic_ai)


def openai_run():
    return in_the_main_flow(openai_agents)


def openai_run_in_a_tool():
    answer = numbered_answers()
    inner = openai_agents(lambda _: Reply(answer()), [])
    unrecorded = require("actonce.integrations.openai_agents").unrecorded

    async def work(prompt, then):
        async def ask() -> str:
            return await then(await inner(prompt()))

        tool = unrecorded(require("agents").function_tool(ask, failure_error_function=None))
        return await openai_agents(lambda told: Reply(told[0]) if told else Reply(calls=[("ask", {})]), [tool])("Go.")

    return work


def in_a_node(inner):
    graphs = require("langgraph.graph")

    async def work(prompt, then):
        async def node(state):
            return {"messages": [("ai", await then(await inner(prompt())))]}

        builder = graphs.StateGraph(graphs.MessagesState).add_node(node).add_edge(graphs.START, "node")
        graph = require("actonce.integrations.langgraph").durable(builder.compile())
        return (await graph.ainvoke({"messages": []}))["messages"][-1].text

    return work


def langgraph_task():
    answer = numbered_answers()

    async def ask(prompt):
        return answer()

    return in_a_node(require("langgraph.func").task(ask))


def subgraph():
    answer = numbered_answers()

    async def ask(prompt):
        return answer()

    return in_a_node(require("langgraph.func").entrypoint()(ask).ainvoke)


WORK = [pydantic_run, openai_run, openai_run_in_a_tool, langgraph_task, subgraph]


def retried(build, prompt, *, may_differ=False):
    """The answer after a first attempt that has failed once the work was done."""
    work = build()

    async def reply(ctx, message):
        async def then(answer):
            if ctx.attempt == 1:
                raise ConnectionError
            return answer

        with ctx.may_differ() if may_differ else nullcontext():
            return await work(prompt, then)

    with Harness(chat_agent(reply, retries=1)) as bot:
        return bot.submit("reply", {"chat": "ada"}).result(within="1h")


def ann_then_bob():
    return iter(["Ann", "Bob"]).__next__


@pytest.mark.parametrize("prompt", [ann_then_bob, lambda: lambda: f"Customer {uuid4()}"], ids=["name", "UUID"])
@pytest.mark.parametrize("build", WORK)
def test_bob_does_not_get_the_answer_for_ann(build, prompt):
    with pytest.raises(TaskFailed, match=STOP):
        retried(build, prompt())


@pytest.mark.parametrize("build", WORK)
def test_an_answer_for_another_input_is_caught(build, bug_patch):
    bug_patch.setattr(StatedInput, "agrees_with", lambda *_: True)
    answer = None
    with suppress(TaskFailed):  # Without the bug, the retry stops.
        answer = retried(build, ann_then_bob())
    assert answer == "answer 1"


@pytest.mark.parametrize("build", WORK)
def test_the_current_time_may_differ(build):
    assert retried(build, lambda: f"It is {datetime.now(UTC).isoformat()}.") == "answer 1"


@pytest.mark.parametrize("build", WORK)
def test_any_input_may_differ_if_the_handler_says_so(build):
    assert retried(build, ann_then_bob(), may_differ=True) == "answer 1"


def test_a_deploy_may_reword_a_prompt():
    statement = StatedInput("Greet Ann.", code="v1", present=(0, 1)).statement()
    assert StatedInput("Welcome Ann.", code="v2", present=(0, 1)).agrees_with(statement)
