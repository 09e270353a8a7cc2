"""The adapters for OpenAI Agents and PydanticAI say so if a run is not durable, or if an option has no effect."""

import pytest
from tests.integrations.alike.frameworks import FRAMEWORKS, Reply, openai_agents, pydantic_ai, run_turn
from tests.marks import require

import actonce
from actonce.integrations.warning import warn_once

pytestmark = pytest.mark.slow


@pytest.fixture
def warnings(caplog):
    warn_once.cache_clear()
    return lambda: [one.getMessage() for one in caplog.records if one.name == "actonce.handlers"]


def greet(answers):
    return Reply("Hello.")


async def send_mail() -> str:
    return "sent"


@pytest.mark.parametrize(
    ("how", "is_warned"), [("plain", True), ("streamed", True), ("in a step", False), ("durable", False)]
)
def test_a_pydantic_agent_without_the_capability_gets_a_warning(how, is_warned, warnings):
    adapter = require("actonce.integrations.pydantic_ai")
    capabilities = [adapter.ActonceDurability()] if how == "durable" else []
    agent = require("pydantic_ai").Agent("test", name="desk", capabilities=capabilities)

    async def ask(text):
        if how == "streamed":
            async with agent.run_stream(text) as result:
                return await result.get_output()
        return (await agent.run(text)).output

    async def answer(text):
        return await (actonce.current_context().step("ask", ask, text) if how == "in a step" else ask(text))

    assert run_turn(answer) == "success (no tool calls)"
    assert ["'desk' records nothing" in text for text in warnings()] == [True] * is_warned


@pytest.mark.parametrize("name", ["send_mail", "sendmail"])
def test_a_name_in_effects_that_is_no_tool_gets_a_warning(name, warnings):
    assert run_turn(openai_agents(greet, [send_mail], effects=[name])) == "Hello."
    typo = "effects=['sendmail'] protects nothing: the tools of agent 'shop' are ['send_mail']"
    assert warnings() == ([] if name == "send_mail" else [typo])


@pytest.mark.parametrize("framework", [openai_agents, pydantic_ai])
def test_a_list_of_nodes_as_stream_gets_a_warning(framework, warnings):
    assert run_turn(framework(greet, [], stream=["shop"])) == "Hello."
    assert ["counts as True" in text for text in warnings()] == [True]


@pytest.mark.anyio
@pytest.mark.parametrize("framework", FRAMEWORKS)
async def test_tool_details_without_a_stream_are_refused(framework):
    with pytest.raises(actonce.ConfigError, match="stream=True"):
        await framework(greet, [], tool_details=True)("Hello.")
