"""Each adapter shows the prompt and the token usage of its model calls, and the prompt of one that failed."""

import asyncio

import pytest
from tests.agents import new_agent
from tests.integrations.model_server import INPUT_TOKENS, OUTPUT_TOKENS, ModelServer, call_tools, place_in_turn, refuse
from tests.marks import require
from tests.runtime.features.steps.test_diagnostics import PROMPT, events, fail, started

pytestmark = [pytest.mark.slow, pytest.mark.anyio]

SYSTEM = "Be brief."


def weather(city: str) -> str:
    """The weather in a city."""
    return "rain"


def pydantic_ai(client, mode):
    provider = require("pydantic_ai.providers.openai").OpenAIProvider(openai_client=client)
    model = require("pydantic_ai.models.openai").OpenAIChatModel("scripted", provider=provider)
    durability = require("actonce.integrations.pydantic_ai").ActonceDurability(reads=["weather"])
    assistant = require("pydantic_ai").Agent(model, instructions=SYSTEM, tools=[weather], capabilities=[durability])

    async def handler(ctx, text):
        if mode == "plain":
            return await assistant.run(text)
        async with assistant.run_stream(text) as stream:
            return await stream.get_output()

    def sync_handler(ctx, text):
        with asyncio.Runner():  # closes the loop that `run_sync` uses
            return assistant.run_sync(text)

    return sync_handler if mode == "sync" else handler


def openai_agents(client, mode):
    agents = require("agents")
    agents.set_tracing_disabled(True)
    adapter = require("actonce.integrations.openai_agents")
    assistant = agents.Agent(
        name="assistant",
        instructions=SYSTEM,
        model=agents.OpenAIChatCompletionsModel("scripted", client),
        model_settings=agents.ModelSettings(include_usage=True),
        tools=[agents.function_tool(weather)],
    )

    async def handler(ctx, text):
        return await adapter.run(assistant, text, reads=["weather"], stream=mode == "streamed")

    return (lambda ctx, text: adapter.run_sync(assistant, text, reads=["weather"])) if mode == "sync" else handler


def langgraph(client, mode):
    graphs = require("langgraph.graph")
    model = require("langchain_openai").ChatOpenAI(model="scripted", stream_usage=True)

    def ask_sync(state):
        return {"messages": [model.invoke([("system", SYSTEM), *state["messages"]])]}

    async def ask(state):
        prompt = [("system", SYSTEM), *state["messages"]]
        chunks = [await model.ainvoke(prompt)] if mode == "plain" else [one async for one in model.astream(prompt)]
        return {"messages": [sum(chunks[1:], chunks[0])]}

    builder = graphs.StateGraph(graphs.MessagesState).add_node("ask", ask_sync if mode == "sync" else ask)
    builder.add_node("tools", require("langgraph.prebuilt").ToolNode([weather]))
    builder.add_edge(graphs.START, "ask").add_edge("ask", "tools").add_edge("tools", "ask")
    graph = require("actonce.integrations.langgraph").durable(builder.compile(), reads=["weather"])

    async def handler(ctx, text):
        return await graph.ainvoke({"messages": [("user", text)]})

    return (lambda ctx, text: graph.invoke({"messages": [("user", text)]})) if mode == "sync" else handler


def script(request):
    return call_tools(("weather", {"city": "Oslo"})) if place_in_turn(request) == 1 else refuse(400)


@pytest.mark.parametrize("mode", ["plain", "streamed", "sync"])
@pytest.mark.parametrize("make_handler", [pydantic_ai, openai_agents, langgraph])
async def test_model_calls_show_their_prompts(tmp_path, monkeypatch, make_handler, mode):
    agent = new_agent("assistant")
    with ModelServer(script) as server:
        for name, value in server.environment().items():
            monkeypatch.setenv(name, value)
        async with require("openai").AsyncOpenAI() as client:
            agent.task("chat", retries=0, conversation=lambda text: "ada")(make_handler(client, mode))
            async with started(tmp_path, agent) as (replica, http):
                found = await events(http, await fail(replica, "chat"))
    first, second = (one for one in found if "messages" in one.get("input", ()))
    assert first["input"]["messages"] == [{"role": "system", "content": SYSTEM}, {"role": "user", "content": PROMPT}]
    assert first["usage"] == {"input_tokens": INPUT_TOKENS, "output_tokens": OUTPUT_TOKENS}
    assert [one for one in found if "usage" in one] == [first]
    assert "rain" in second["input"]["messages"][-1].values()
    assert "400" in second["error"]
    assert second["traceback"]
    if make_handler is not langgraph:
        assert {"city": "Oslo"} in [one.get("input") for one in found]
