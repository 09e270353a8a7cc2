"""An adapter refuses a tool that is declared neither as a read nor as an effect."""

import functools

import pytest
from tests.integrations.alike.frameworks import (
    FRAMEWORKS,
    Reply,
    chat_agent,
    langchain_model,
    langchain_tool,
    langgraph,
    openai_agent,
    openai_agents,
    pydantic_ai,
    run_turn,
)
from tests.marks import require

from actonce import ConfigError
from actonce.integrations import declarations
from actonce.integrations.effects import effect
from actonce.testing import Harness

pytestmark = pytest.mark.slow

REFUSAL = "each tool is either an effect or a read, but nothing says so for 'refund'."
refunds = []


@pytest.fixture(autouse=True)
def no_refunds():
    refunds.clear()


async def refund() -> str:
    """Refund the order."""
    refunds.append(40)
    return "Refunded."


async def search() -> str:
    return "Found."


def calling(name, **arguments):
    return lambda answers: Reply(answers[0]) if answers else Reply(calls=[(name, arguments)])


def outcome_of(build):
    """The answer or the error of an assistant that is declared in its turn."""
    return run_turn(lambda text: build()(text))


@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_the_error_comes_before_the_model_and_prints_the_reads_to_paste(framework):
    error = outcome_of(lambda: framework(pytest.fail, [refund, search], reads=["search"]))
    assert REFUSAL in error
    assert 'reads=["refund", "search"]' in error


def test_a_graph_is_refused_where_it_is_declared():
    with pytest.raises(ConfigError, match=REFUSAL):
        langgraph(pytest.fail, [refund], reads=[])


@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_reads_must_be_a_list(framework):
    assert "lists of names" in outcome_of(lambda: framework(pytest.fail, [search], reads="search"))


@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_a_tool_that_runs_undeclared_is_caught(framework, bug_patch):
    bug_patch.setattr(declarations, "_is_in_effect", lambda: True)
    assert outcome_of(lambda: framework(calling("refund"), [refund], reads=[])) == "Refunded."


# Tools in less obvious places. Each function gets the tool's function, and returns an assistant without `reads=`.


def called_by_a_node(function):
    tool = langchain_tool(function)

    async def node(state):
        return {"messages": [await tool.ainvoke(state["messages"][-1].tool_calls[0])]}

    return langgraph(calling("refund"), [], node=node)


def as_a_tool_class(function):
    mark = (lambda plain: plain) if function is refund else effect

    class Refund(require("langchain_core.tools").BaseTool):
        name: str = "refund"
        description: str = "Refund the order."

        @mark
        def _run(self) -> str:
            refunds.append(40)
            return "Refunded."

    def node(state):
        return {"messages": [Refund().invoke(state["messages"][-1].tool_calls[0])]}

    return langgraph(calling("refund"), [], node=node)


def in_a_sub_agent_whose_errors_become_messages(function):
    agents = require("langchain.agents")
    inner = [agents.create_agent(langchain_model(calling("refund")), [langchain_tool(function)])]

    async def delegate() -> str:
        return (await inner[0].ainvoke({"messages": [("user", "Refund.")]}))["messages"][-1].text

    retrying = agents.middleware.ToolRetryMiddleware(max_retries=0)
    return langgraph(calling("delegate"), [delegate], middleware=[retrying])


def behind_the_sdk(connect, function):
    desk = connect(openai_agent(calling("refund"), [function]).clone(name="clerk"))
    run = require("actonce.integrations.openai_agents").run

    async def answer(text):
        return (await run(desk, text, run_config=require("agents").RunConfig(tracing_disabled=True))).final_output

    return answer


def behind_a_handoff(function):
    def script(answers):
        return Reply(calls=[("transfer_to_clerk", {})]) if function is not refund else Reply("Hello.")

    clerk = openai_agent(lambda answers: calling("refund")(answers[1:]), [function]).clone(name="clerk")
    handoffs = [require("agents").handoff(clerk)]
    return behind_the_sdk(lambda _: openai_agent(script, []).clone(handoffs=handoffs), function)


def in_an_agent_as_a_tool(function):
    script = calling("ask", input="Refund.") if function is not refund else lambda _: Reply("Hello.")
    return behind_the_sdk(lambda clerk: openai_agent(script, [clerk.as_tool("ask", "Ask the clerk.")]), function)


def in_toolsets(*toolsets):
    durability = require("actonce.integrations.pydantic_ai").ActonceDurability()
    agent = require("pydantic_ai").Agent("test", toolsets=toolsets, capabilities=[durability])

    async def answer(text):
        return (await agent.run(text)).output

    return answer


def in_a_wrapped_toolset(function):
    return in_toolsets(require("pydantic_ai").FunctionToolset([function], id="bank").filtered(lambda *_: True))


def in_a_dynamic_toolset(function):
    toolsets = require("pydantic_ai.toolsets")
    return in_toolsets(toolsets.DynamicToolset(lambda _: toolsets.FunctionToolset([function]), id="bank"))


PLACES = [
    called_by_a_node,
    as_a_tool_class,
    in_a_sub_agent_whose_errors_become_messages,
    behind_a_handoff,
    in_an_agent_as_a_tool,
    in_a_wrapped_toolset,
    in_a_dynamic_toolset,
]


@pytest.mark.parametrize("place", PLACES)
def test_an_undeclared_tool_is_refused_wherever_it_is(place):
    assert REFUSAL in outcome_of(lambda: place(refund))
    assert refunds == []


def test_a_mark_on_only_one_of_a_tools_two_functions_is_not_enough():
    tool = require("langchain_core.tools").StructuredTool.from_function(effect(lambda: ""), refund, "refund", "Pay.")
    graph = require("langchain.agents").create_agent(langchain_model(pytest.fail), [tool])
    with pytest.raises(ConfigError, match=REFUSAL):
        require("actonce.integrations.langgraph").durable(graph)


# Correct programs


def below_another_decorator(marked):
    @functools.wraps(marked)
    async def logged():
        return await marked()

    return pydantic_ai(calling("refund"), [logged], reads=[])


def beside_the_frameworks_own_tool(marked):
    todos = require("langchain.agents.middleware").TodoListMiddleware()
    return langgraph(calling("refund"), [marked], middleware=[todos], reads=[])


def beside_a_tool_search(marked):
    ai = require("pydantic_ai")
    found_later = ai.capabilities.Toolset(ai.FunctionToolset([effect(search)], id="rare", defer_loading=True))
    return pydantic_ai(calling("refund"), [marked], capabilities=[found_later], reads=[])


def named_in_effects(_):
    return openai_agents(calling("refund"), [refund], effects=["refund"], reads=[])


def in_an_agent_that_an_effect_runs(_):
    inner = pydantic_ai(calling("refund"), [refund], reads=[])

    @effect
    async def delegate() -> str:
        return await inner("Refund.")

    return pydantic_ai(calling("delegate"), [delegate], reads=[])


def declared_by_a_durable_subgraph(_):
    inner = langgraph(calling("refund"), [refund], reads=["refund"])

    async def delegate() -> str:
        return await inner("Refund.")

    return langgraph(calling("delegate"), [delegate])


PROGRAMS = [
    *PLACES,
    below_another_decorator,
    beside_the_frameworks_own_tool,
    beside_a_tool_search,
    named_in_effects,
    in_an_agent_that_an_effect_runs,
    declared_by_a_durable_subgraph,
]


@pytest.mark.parametrize("program", PROGRAMS)
def test_a_correct_program_needs_no_reads(program):
    assert "Refunded." in outcome_of(lambda: program(effect(refund)))
    assert refunds == [40]


# One request, or several


def charging(*, mark):
    async def charge() -> str:
        refunds.append(40)
        raise ConnectionRefusedError  # of its second request

    return mark(charge)


@pytest.mark.parametrize(
    ("framework", "options", "advice"),
    [
        *((framework, {}, "@effect(atomic=True)") for framework in FRAMEWORKS),
        (openai_agents, {"effects": ["charge"]}, 'effects=[Effect("charge", atomic=True)]'),
    ],
)
def test_a_failed_connection_is_a_doubt_that_names_the_tools_declaration(framework, options, advice, caplog):
    answer = framework(calling("charge"), [charging(mark=(lambda plain: plain) if options else effect)], **options)

    async def reply(ctx, message):
        return await answer("Buy it.")

    with Harness(chat_agent(reply)) as bot:
        task = bot.submit("reply", {"chat": "ada"})
        bot.skip("5m")
        assert (task.state in ("done", "failed"), refunds) == (False, [40])
    assert f"declare {advice}," in caplog.text
