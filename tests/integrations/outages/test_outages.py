"""`retry_for` with the real clients and frameworks, against a provider on the loopback interface."""

import json
import socket

import pytest
from tests.agents import new_agent
from tests.integrations.model_server import NO_TELEMETRY, ModelServer, Reply, call_tools, place_in_turn, say
from tests.marks import require
from tests.scripted_server import Response, ScriptedServer

import actonce
from actonce.core.outage_errors import outage_wait_s
from actonce.testing import Harness

pytestmark = pytest.mark.slow

HELLO = [{"role": "user", "content": "hello"}]


def event(name, data):
    return f"event: {name}\ndata: {json.dumps(data)}\n\n"


def failed_response(code):
    response = {
        "id": "r",
        "object": "response",
        "status": "failed",
        "output": [],
        "error": {"code": code, "message": "m"},
    }
    return event("response.failed", {"type": "response.failed", "sequence_number": 0, "response": response})


ANSWERS = {
    "busy": (429, json.dumps({"error": {"code": "rate_limit_exceeded"}})),
    "overloaded": (529, "{}"),
    "broke": (429, json.dumps({"error": {"code": "insufficient_quota", "type": "insufficient_quota"}})),
    "invalid": (400, "{}"),
    "cut": (200, ": more to come\n\n"),
    "stream-server": (200, event("error", {"type": "error", "error": {"type": "server_error", "message": "m"}})),
    "stream-overloaded": (200, event("error", {"type": "error", "error": {"type": "overloaded_error"}})),
    "stream-gateway": (200, event("error", {"error": {"code": 502, "message": "m"}})),
    "stream-invalid": (200, event("error", {"type": "error", "error": {"type": "invalid_request_error"}})),
    "response-server": (200, failed_response("server_error")),
    "response-invalid": (200, failed_response("invalid_prompt")),
    "event-server": (200, event("error", {"type": "error", "code": "server_error", "message": "m"})),
}


def failing(request):
    """Give the answer that the path begins with."""
    name = request.path.split("/")[1]
    status, body = ANSWERS[name]
    headers = {
        "content-type": "text/event-stream" if status == 200 else "application/json",
        "content-length": len(body) + (name == "cut"),
    }
    if name == "busy":
        headers["retry-after"] = "600"
    return Response(status, headers, body.encode())


@pytest.fixture(autouse=True)
def offline(monkeypatch):
    for name, value in NO_TELEMETRY.items():
        monkeypatch.setenv(name, value)


@pytest.fixture(scope="module")
def url_of():
    """A function from the name of an answer to its base URL. At "closed", a port is reserved but nothing listens."""
    with ScriptedServer(failing, concurrent=True) as server, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        yield lambda name: f"http://127.0.0.1:{closed.getsockname()[1] if name == 'closed' else server.port}/{name}"


def call_openai(url):
    with require("openai").OpenAI(base_url=url, api_key="unused", max_retries=0) as client:
        list(client.chat.completions.create(model="m", messages=HELLO, stream=True))


def call_anthropic(url):
    with require("anthropic").Anthropic(base_url=url, api_key="unused", max_retries=0) as client:
        list(client.messages.create(model="m", max_tokens=9, messages=HELLO, stream=True))


def call_httpx(url):
    require("httpx").post(url).raise_for_status()


def call_requests(url):
    require("requests").post(url).raise_for_status()


OF_HTTP = {"closed": 0, "busy": 600, "overloaded": 0, "cut": 0, "broke": None, "invalid": None}
OF_STREAMS = {"stream-server": 0, "stream-overloaded": 0, "stream-gateway": 0, "stream-invalid": None}


@pytest.mark.parametrize("call", [call_openai, call_anthropic, call_httpx, call_requests])
def test_the_errors_of_a_client_are_told_apart(call, url_of):
    expected = OF_HTTP | (OF_STREAMS if call in (call_openai, call_anthropic) else {})
    found = {}
    for name in expected:
        try:
            call(url_of(name))
        except Exception as error:
            found[name] = outage_wait_s(error)
    assert found == expected


def async_client(url):
    return require("openai").AsyncOpenAI(base_url=url, api_key="unused", max_retries=0)


def pydantic_ai(url, tool, *, streams):
    provider = require("pydantic_ai.providers.openai").OpenAIProvider(openai_client=async_client(url))
    model = require("pydantic_ai.models.openai").OpenAIChatModel("m", provider=provider)
    durability = require("actonce.integrations.pydantic_ai").ActonceDurability(reads=["look_up"])
    assistant = require("pydantic_ai").Agent(model, tools=[tool], capabilities=[durability])

    async def answer(text):
        if not streams:
            return (await assistant.run(text)).output
        async with assistant.run_stream(text) as result:
            return await result.get_output()

    return answer


def langgraph(url, tool, *, streams):
    chat = require("langchain_openai").ChatOpenAI
    model = chat(model="m", base_url=url, api_key="unused", max_retries=0, streaming=streams)
    graph = require("actonce.integrations.langgraph").durable(
        require("langchain.agents").create_agent(model, [tool]), reads=["look_up"]
    )

    async def answer(text):
        return (await graph.ainvoke({"messages": [("user", text)]}))["messages"][-1].text

    return answer


def openai_agents(url, tool, *, streams, model_class="OpenAIChatCompletionsModel"):
    agents = require("agents")
    adapter = require("actonce.integrations.openai_agents")
    model = getattr(agents, model_class)("m", async_client(url))
    assistant = agents.Agent(name="Assistant", model=model, tools=[agents.function_tool(tool)])

    async def answer(text):
        if not streams:
            return (await adapter.run(assistant, text, reads=["look_up"])).final_output
        result = adapter.run_streamed(assistant, text, reads=["look_up"])
        async for _ in result.stream_events():
            pass
        return result.final_output

    return answer


def responses_api(url, tool, *, streams):
    return openai_agents(url, tool, streams=streams, model_class="OpenAIResponsesModel")


async def look_up() -> str:
    """Look the answer up."""
    return "found"


def agent_of(answer, **options):
    agent = new_agent("assistant")

    @agent.task("chat", conversation=str, retries=0, **options)
    async def chat(ctx, text):
        return await answer(text)

    return agent


@pytest.mark.parametrize("framework", [pydantic_ai, langgraph, openai_agents, responses_api])
def test_a_turn_of_a_framework_waits_only_for_an_outage(framework, url_of):
    expected = OF_HTTP | OF_STREAMS
    if framework is responses_api:
        expected |= {"response-server": 0, "event-server": 0, "response-invalid": None}
    found = {}
    for name in expected:
        agent = agent_of(framework(url_of(name), look_up, streams=True), retry_for=0.001)
        with Harness(agent) as bot, pytest.raises(actonce.TaskFailed) as raised:
            bot.submit("chat", "hello").result()
        found[name] = outage_wait_s(raised.value.__cause__)
        assert ("outlasts retry_for" in str(raised.value)) == (found[name] is not None)
    assert found == expected


@pytest.mark.parametrize("framework", [pydantic_ai, langgraph, openai_agents])
def test_a_turn_of_a_framework_waits_two_outages_out_and_does_not_grow(framework):
    down = {1, 2}

    def script(request):
        place = place_in_turn(request)
        if place in down:
            return Reply(status=503, headers={"retry-after": "100"})
        return call_tools(("look_up", {})) if place == 1 else say("Done.")

    with ModelServer(script) as server:
        answer = framework(server.url(), look_up, streams=False)
        with Harness(agent_of(answer, retry_for="10m")) as bot:
            task = bot.submit("chat", "hello")
            for place in (1, 2):
                bot.skip("140s")
                entries = len(bot._replica.engine.ledger.state.steps_of(task.id))
                bot.skip("300s")
                assert len(bot._replica.engine.ledger.state.steps_of(task.id)) == entries
                down.remove(place)
            assert task.result(within="140s") == "Done."
        assert max(server.counts().values()) <= 7
