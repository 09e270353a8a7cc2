"""On every path, a quota and `explain` count a model's reasoning once, wherever its server has counted it."""

import json

import pytest
from tests.agents import new_agent
from tests.integrations import model_server
from tests.integrations.model_server import ModelServer, say
from tests.marks import require
from tests.runtime.features.steps.diagnosing import WAIT_S, started

from actonce.features.quotas.pool import Pool
from actonce.features.steps.token_counts import TokenCounts
from actonce.integrations.server_usage import ServerUsage

pytestmark = pytest.mark.anyio

# The model has read 1,000 tokens, and has written 400 with its reasoning.
TOTAL = {"prompt_tokens": 1000, "total_tokens": 1400}
USAGES = {
    "inside": TOTAL | {"completion_tokens": 400, "completion_tokens_details": {"reasoning_tokens": 100}},
    "apart": TOTAL | {"completion_tokens": 300, "completion_tokens_details": {"reasoning_tokens": 100}},
    "only in the total": TOTAL | {"completion_tokens": 20},
}


def chat_model(client):
    provider = require("pydantic_ai.providers.openai").OpenAIProvider(openai_client=client)
    return require("pydantic_ai.models.openai").OpenAIChatModel("scripted", provider=provider)


def loop(client, mode):
    run_turn = require("actonce.loop").run_turn
    model = {"client": client, "model": "scripted"}
    if mode == "native":
        model = {"model": chat_model(client)}
    elif mode == "spare":
        model = {"model": require("pydantic_ai.models.fallback").FallbackModel(chat_model(client), chat_model(client))}

    async def handler(ctx, text):
        return await run_turn(ctx, text, prompt="Help.", quota="llm", **model)

    return handler


def pydantic_ai(client, mode):
    durability = require("actonce.integrations.pydantic_ai").ActonceDurability(quota="llm")
    assistant = require("pydantic_ai").Agent(chat_model(client), capabilities=[durability])

    async def handler(ctx, text):
        if mode == "plain":
            return (await assistant.run(text)).output
        async with assistant.run_stream(text) as stream:
            return await stream.get_output()

    return handler


def openai_agents(client, mode):
    agents = require("agents")
    agents.set_tracing_disabled(True)
    adapter = require("actonce.integrations.openai_agents")
    assistant = agents.Agent(name="assistant", model=agents.OpenAIChatCompletionsModel("scripted", client))

    async def handler(ctx, text):
        return (await adapter.run(assistant, text, quota="llm", stream=mode == "streamed")).final_output

    return handler


def langgraph(client, mode):
    graphs = require("langgraph.graph")
    model = require("langchain_openai").ChatOpenAI(model="scripted", stream_usage=True, streaming=mode == "streamed")

    async def ask(state):
        return {"messages": [await model.ainvoke(state["messages"])]}

    builder = graphs.StateGraph(graphs.MessagesState).add_node(ask).add_edge(graphs.START, "ask")
    graph = require("actonce.integrations.langgraph").durable(builder.compile(), quota="llm")

    async def handler(ctx, text):
        return (await graph.ainvoke({"messages": [("user", text)]}))["messages"][-1].text

    return handler


PATHS = [(loop, mode) for mode in ("client", "native", "spare")]
PATHS += [(adapter, mode) for adapter in (pydantic_ai, openai_agents, langgraph) for mode in ("plain", "streamed")]


@pytest.mark.slow
@pytest.mark.parametrize("reasoning", USAGES)
@pytest.mark.parametrize(("make_handler", "mode"), PATHS)
async def test_reasoning_counts_once(tmp_path, monkeypatch, make_handler, mode, reasoning):
    charges = []
    finish = Pool.finish

    def record(pool, reserved, used, **options):
        charges.append(dict(zip((one.unit for one in pool.spec.resources), used, strict=True))["tokens"])
        finish(pool, reserved, used, **options)

    monkeypatch.setattr(Pool, "finish", record)
    monkeypatch.setattr(model_server, "_usage", lambda: USAGES[reasoning])
    agent = new_agent("assistant")
    agent.quota("llm", 100, "1m", tokens=50_000)
    with ModelServer(lambda request: say("Hello.")) as server:
        for name, value in server.environment().items():
            monkeypatch.setenv(name, value)
        async with require("openai").AsyncOpenAI() as client:
            agent.task("job", retries=0)(make_handler(client, mode))
            async with started(tmp_path, agent, record_inputs=False) as (replica, http):
                task = await replica.submit("job", "Think.", key="1")
                assert await task.result(WAIT_S) == "Hello."
                (row,) = (await http.get("/explain/job/1")).json()["usage"]
    assert (charges, row["input_tokens"], row["output_tokens"]) == ([1400], 1000, 400)


def after_events(*events):
    usage = ServerUsage()
    usage.read_events(bytearray("".join(f"data: {json.dumps(event)}\n\n" for event in events).encode()))
    return usage


def test_of_running_sums_the_last_counts():
    usage = after_events({"usage": TOTAL | {"total_tokens": 1001}}, {"response": {"usage": TOTAL}}, {"choices": []})
    assert usage.add_reasoning(TokenCounts(1000, 64, 20)) == (1000, 64, 400)


def test_a_spare_does_not_get_the_reasoning_of_the_model_that_has_broken_off():
    assert after_events({"usage": TOTAL}).add_reasoning(TokenCounts(900, 0, 20)) == (900, 0, 20)
