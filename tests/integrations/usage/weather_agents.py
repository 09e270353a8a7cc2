"""An agent on each framework, with a tool that tells the weather."""

import asyncio

from tests.marks import require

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
