"""A model's stream that breaks off is no answer in any adapter, and one that ends in an unusual way still is."""

import gzip
import json
import os

import httpx
import pytest
from tests.agents import new_agent
from tests.integrations.anthropic_server import anthropic_server
from tests.integrations.model_server import NO_TELEMETRY
from tests.marks import require
from tests.scripted_server import ScriptedServer, event_stream

from actonce.integrations.metering import WholeStreams
from actonce.testing import Harness

HALF, WHOLE = "You owe 1", "You owe 1,250 euros."
DONE = b"data: [DONE]\n\n"


def chunk(text, finish_reason=None, **fields):
    choice = {"index": 0, "delta": {"role": "assistant", "content": text}, "finish_reason": finish_reason}
    body = {"id": "c", "object": "chat.completion.chunk", "created": 1, "model": "m", "choices": [choice], **fields}
    return f"data: {json.dumps(body)}\n\n".encode()


def response_events(text):
    """Return the events of a stream of OpenAI's Responses API."""
    response = {"id": "r", "object": "response", "created_at": 1, "model": "m", "output": []}
    item = {"id": "i", "type": "message", "role": "assistant", "status": "completed", "content": []}
    written = item | {"content": [{"type": "output_text", "text": text, "annotations": []}]}
    events = [
        {"type": "response.created", "response": response},
        {"type": "response.output_item.added", "output_index": 0, "item": item},
        {"type": "response.output_text.delta", "item_id": "i", "output_index": 0, "content_index": 0, "delta": text},
        {"type": "response.completed", "response": response | {"status": "completed", "output": [written]}},
    ]
    return [f"data: {json.dumps(event)}\n\n".encode() for event in events]


CUT = {
    "closed": chunk(HALF),
    "empty": b"",
    "within the last event": chunk(HALF) + chunk(",250", "stop")[:-6],
    "aborted": chunk(HALF, "abort") + DONE,
    "a text that quotes an end": chunk('\ndata: [DONE]\n"finish_reason": "stop"', ""),
}
ENDED = {
    "no finish reason": chunk(WHOLE) + DONE,
    "no last event": chunk(WHOLE, "stop"),
    "no last line break": chunk(WHOLE) + DONE.strip(),
    "CRLF": (chunk(WHOLE) + DONE).replace(b"\n", b"\r\n"),
}


def read(body, *, is_gzip=False, path="/v1/chat/completions"):
    """Read a stream that arrives byte by byte."""
    headers = {"content-type": "text/event-stream", "content-encoding": "gzip" if is_gzip else "identity"}
    pieces = (bytes([byte]) for byte in (gzip.compress(body) if is_gzip else body))
    transport = httpx.MockTransport(lambda request: httpx.Response(200, headers=headers, content=pieces))
    with httpx.Client(transport=transport) as client, client.stream("POST", f"http://127.0.0.1{path}") as response:
        return response.read()


@pytest.mark.parametrize("is_gzip", [False, True])
@pytest.mark.parametrize("name", CUT)
def test_a_cut_stream_raises(name, is_gzip):
    with WholeStreams(), pytest.raises(ConnectionError, match="broke off"):
        read(CUT[name], is_gzip=is_gzip)


@pytest.mark.parametrize("is_gzip", [False, True])
@pytest.mark.parametrize("name", ENDED)
def test_a_stream_with_an_end_passes(name, is_gzip):
    with WholeStreams():
        assert read(ENDED[name], is_gzip=is_gzip) == ENDED[name]


def test_other_streams_and_the_providers_own_errors_pass():
    refusal = chunk("", "error", error={"code": 402})
    with WholeStreams():
        assert read(refusal) == refusal
        assert read(chunk(HALF), path="/mcp") == chunk(HALF)
    assert read(chunk(HALF)) == chunk(HALF)


@pytest.fixture
def bodies(monkeypatch):
    """The streams that a local provider has yet to send."""
    bodies = []
    with ScriptedServer(lambda request: event_stream([bodies.pop(0)])) as server:
        url = f"{server.url}/v1"
        for name, value in {"OPENAI_BASE_URL": url, "OPENAI_API_KEY": "unused", **NO_TELEMETRY}.items():
            monkeypatch.setenv(name, value)
        yield bodies


def on_langgraph(api, *, is_sync=False):
    require("langchain")
    from langchain.agents import create_agent
    from langchain_core.language_models import FakeListChatModel
    from langchain_openai import ChatOpenAI

    from actonce.integrations.langgraph import durable

    real = ChatOpenAI(model="m", use_responses_api=api == "responses")
    graph = durable(create_agent(FakeListChatModel(responses=[WHOLE]) if api == "fake" else real), stream=True)

    async def reply(ctx, text):
        return str((await graph.ainvoke({"messages": [text]}))["messages"][-1].text)

    def reply_sync(ctx, text):
        return str(graph.invoke({"messages": [text]})["messages"][-1].text)

    return reply_sync if is_sync else reply


def on_sync_langgraph(api):
    return on_langgraph(api, is_sync=True)


def on_openai_agents(api):
    require("agents")
    import agents
    from openai import AsyncOpenAI

    from actonce.integrations.openai_agents import run

    agents.set_tracing_disabled(True)
    model = agents.OpenAIResponsesModel if api == "responses" else agents.OpenAIChatCompletionsModel
    assistant = agents.Agent(name="clerk", model=model("m", AsyncOpenAI()))

    async def reply(ctx, text):
        return (await run(assistant, text, stream=True)).final_output

    return reply


def on_pydantic_ai(api):
    require("pydantic_ai")
    import pydantic_ai
    from pydantic_ai.models.test import TestModel

    from actonce.integrations.pydantic_ai import ActonceDurability

    others = {"fake": TestModel(custom_output_text=WHOLE), "anthropic": "anthropic:m"}
    assistant = pydantic_ai.Agent(others.get(api, f"openai-{api}:m"), capabilities=[ActonceDurability(stream=True)])

    async def reply(ctx, text):
        return (await assistant.run(text)).output

    return reply


ADAPTERS = [on_langgraph, on_sync_langgraph, on_openai_agents, on_pydantic_ai]


def answers(handler, count=1):
    agent = new_agent("assistant")
    agent.task("reply", retries=0, retry_for="1h")(handler)
    with Harness(agent) as bot:
        turns = [bot.submit("reply", "What do I owe?") for _ in range(count)]
        bot.skip("5m")
        return [turn.result() for turn in turns]


@pytest.mark.slow
@pytest.mark.parametrize("adapter", ADAPTERS)
def test_an_adapter_asks_again_until_a_stream_ends(bodies, adapter):
    bodies += [*CUT.values(), *ENDED.values()]
    assert answers(adapter("chat"), len(ENDED)) == [WHOLE] * len(ENDED)
    assert bodies == []


@pytest.mark.soak
@pytest.mark.parametrize("adapter", ADAPTERS)
def test_an_adapter_asks_the_responses_api_again(bodies, adapter):
    bodies += [b"".join(response_events(HALF)[:-1]), b"".join(response_events(WHOLE))]
    assert answers(adapter("responses")) == [WHOLE]


@pytest.mark.soak
def test_an_adapter_asks_anthropic_again(bodies, monkeypatch):
    require("anthropic")
    replies = [([{"type": "text", "text": HALF}], None), ([{"type": "text", "text": WHOLE}], "end_turn")]
    with anthropic_server(lambda request: replies.pop(0)) as url:
        monkeypatch.setenv("ANTHROPIC_BASE_URL", url)
        monkeypatch.setenv("ANTHROPIC_API_KEY", "unused")
        assert answers(on_pydantic_ai("anthropic")) == [WHOLE]


@pytest.mark.slow
@pytest.mark.parametrize("adapter", [on_langgraph, on_pydantic_ai])
def test_a_fake_model_needs_no_finish_reason(bodies, adapter):
    assert answers(adapter("fake")) == [WHOLE]


def gemini_chunk(text, **fields):
    candidate = {"content": {"role": "model", "parts": [{"text": text}]}, **fields}
    return f"data: {json.dumps({'candidates': [candidate]})}\r\n\r\n".encode()


def test_a_prompt_that_gemini_has_blocked_is_no_cut_stream():
    blocked = b'data: {"promptFeedback": {"blockReason": "SAFETY"}}\r\n\r\n'
    with WholeStreams():
        assert read(blocked, path="/v1beta/models/m:streamGenerateContent") == blocked


@pytest.mark.slow
def test_an_adapter_asks_gemini_again(bodies):
    require("google.genai")
    url = os.environ["OPENAI_BASE_URL"]
    provider = require("pydantic_ai.providers.google").GoogleProvider(api_key="unused", base_url=url)
    model = require("pydantic_ai.models.google").GoogleModel("gemini-3-flash", provider=provider)
    durability = require("actonce.integrations.pydantic_ai").ActonceDurability(stream=True)
    assistant = require("pydantic_ai").Agent(model, capabilities=[durability])

    async def reply(ctx, text):
        return (await assistant.run(text)).output

    whole = gemini_chunk(HALF) + gemini_chunk(WHOLE.removeprefix(HALF), finishReason="STOP")
    bodies += [gemini_chunk(HALF), b"", whole[:-8], whole]
    assert (answers(reply), bodies) == ([WHOLE], [])
