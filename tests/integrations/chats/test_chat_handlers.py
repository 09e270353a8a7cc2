"""Chats on one real replica: the adapters' approvals, worker processes, and functions that block."""

import asyncio
import threading
from contextlib import asynccontextmanager

import httpx
import pytest
from tests.agents import new_agent
from tests.integrations.approvals.approving_agents import langgraph, openai_agents, pydantic_ai
from tests.integrations.model_server import INPUT_TOKENS, ModelServer
from tests.integrations.model_server import say as model_says
from tests.marks import require

from actonce import Replica
from actonce.server.large_values import USER_CODE_THREADS, LargeValues

pytestmark = [pytest.mark.slow, pytest.mark.anyio]
isolated = new_agent("isolated")
isolated.chat("reply")


@isolated.task("reply", executor="process")
def in_worker(ctx, message):
    ctx.emit("Sure?")
    return ctx.wait_for("approval")


@asynccontextmanager
async def chatting(agent, folder):
    async with (
        Replica(agent, name="a", data=folder, listen="127.0.0.1:0", new=True) as replica,
        httpx.AsyncClient(base_url=f"http://{replica.address}", trust_env=False, timeout=90) as http,
    ):

        async def say(text):
            body = {"model": "reply", "user": "ada", "messages": [{"role": "user", "content": text}]}
            response = await http.post("/v1/chat/completions", json=body)
            assert response.status_code == 200, response.text
            return response.json()["choices"][0]["message"]["content"]

        yield say


@pytest.mark.parametrize("framework", [langgraph, openai_agents, pydantic_ai])
async def test_the_approvals_of_an_adapter_need_no_mapping(framework, tmp_path):
    paid = []

    def pay(euros: int) -> str:
        paid.append(euros)
        return "paid"

    run = framework(pay)
    agent = new_agent("bot")
    agent.chat("reply")

    @agent.task("reply", retries=0)
    async def reply(ctx, message):
        await run(lambda request: ctx.wait_for(request.signal), True)
        return len(paid)

    async with chatting(agent, tmp_path) as say:
        await say("go")
        assert await say("no") == "0"
        question = await say("go")
        assert question.startswith('Run pay with {"euros":')
    async with chatting(agent, tmp_path) as say:
        assert (await say("what?")).endswith(question)
        assert await say("yes") == "1"


async def test_the_usage_of_each_adapter_counts_once(tmp_path, monkeypatch):
    agents, pydantic, graphs, chain = map(require, ("agents", "pydantic_ai", "langgraph.graph", "langchain_openai"))
    from actonce.integrations.langgraph import durable
    from actonce.integrations.openai_agents import run
    from actonce.integrations.pydantic_ai import ActonceDurability

    agent = new_agent("bot")
    agent.chat("reply", history="client")

    @agent.task("reply", retries=0)
    async def reply(ctx, message):
        async with require("openai").AsyncOpenAI() as client:
            assistant = agents.Agent(name="a", model=agents.OpenAIChatCompletionsModel("m", client))
            await run(assistant, "hi", run_config=agents.RunConfig(tracing_disabled=True))
        async with pydantic.Agent("openai-chat:m", capabilities=[ActonceDurability()]) as assistant:
            await assistant.run("hi")
        builder = graphs.StateGraph(graphs.MessagesState).add_edge(graphs.START, "model")
        builder.add_node("model", lambda state: {"messages": [chain.ChatOpenAI(model="m").invoke(state["messages"])]})
        await durable(builder.compile()).ainvoke({"messages": message["messages"]})

    with ModelServer(lambda request: model_says("ok")) as model:
        for name, value in model.environment().items():
            monkeypatch.setenv(name, value)
        async with (
            Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica,
            httpx.AsyncClient(base_url=f"http://{replica.address}", trust_env=False, timeout=90) as http,
        ):
            body = {"model": "reply", "messages": [{"role": "user", "content": "hi"}]}
            response = await http.post("/v1/chat/completions", json=body)
    assert response.json()["usage"]["prompt_tokens"] == 3 * INPUT_TOKENS


async def test_a_sync_handler_in_a_worker_process_asks(tmp_path):
    async with chatting(isolated, tmp_path) as say:
        assert (await say("go")).startswith("Sure?\n\nReply")
        assert await say("yes") == "true"


async def test_a_function_that_blocks_holds_up_only_its_request(tmp_path):
    entered, released = threading.Event(), threading.Event()

    def payload(conversation, text):
        if text == "slow":
            entered.set()
            assert released.wait(90)
        return text

    agent = new_agent("bot")
    agent.task("reply")(lambda ctx, text: text)
    agent.chat("reply", payload=payload)
    async with chatting(agent, tmp_path) as say:
        slow = asyncio.create_task(say("slow"))
        assert await asyncio.to_thread(entered.wait, 90)
        assert await say("quick") == "quick"
        released.set()
        assert await slow == "slow"


async def test_functions_that_never_return_get_a_bounded_number_of_threads():
    values = LargeValues(None, threads=True)
    released = threading.Event()
    entered = []
    try:
        for _ in range(3 * USER_CODE_THREADS):
            with pytest.raises(TimeoutError):
                await values.run_user_code(lambda: entered.append(1) or released.wait(), limit_s=0.02)
        assert 0 < len(entered) <= 2 * USER_CODE_THREADS
    finally:
        released.set()
