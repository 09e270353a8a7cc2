"""The pages and the example of `actonce.loop`, and its errors for wrong arguments."""

import asyncio
import json
import runpy
import signal
from datetime import date
from types import SimpleNamespace

import pytest
from tests.docs import examples
from tests.docs.pages import DOCS, blocks, page
from tests.integrations.model_server import INPUT_TOKENS, NO_TELEMETRY, ModelServer, call_tools, say
from tests.marks import require
from tests.processes import Process, Terminal
from tests.release.program import CURRENT
from tests.starter.provider import Refusal, Stream, call, text

from actonce import Client, StreamReset, TaskFailed
from actonce.channels import Message
from actonce.lab.processes import free_port

pytestmark = pytest.mark.slow

WAIT_S = 60


@pytest.fixture
def guide(provider, monkeypatch):
    monkeypatch.setenv("OPENAI_API_KEY", "none")
    return examples.load("guide/tools")


@pytest.fixture
def models(provider, monkeypatch):
    monkeypatch.setenv("OPENAI_API_KEY", "none")
    return examples.load("models", without=["from mcp import"])


@pytest.fixture
def invoices(provider, monkeypatch):
    monkeypatch.setenv("OPENAI_API_KEY", "none")
    monkeypatch.setenv("TELEGRAM_TOKEN", "1:none")
    return runpy.run_path(str(DOCS.parent / "examples" / "recipes" / "invoice_agent.py"))


def model_of(guide):
    return {"client": guide["client"], "model": "gpt-5.4-mini"}


def test_the_opening_agent_has_twenty_lines():
    assert len(blocks(page("guide/tools"))[0][1].splitlines()) <= 20


def test_a_refund_is_made_once_despite_a_crash(guide, run_agent):
    guide["reply"].__globals__["client"] = guide["fake_model"]
    bot = run_agent(guide["agent"], strict=True)
    turn = bot.submit("reply", {"chat": "ada", "text": "Refund invoice 7"})
    assert bot.posts("refunds") == []
    bot.crash(at="during post refunds")
    turn.signal("approval", True)
    assert turn.result() == "Refunded."
    assert bot.posts("refunds") == [{"invoice": 7}]


def test_an_invoice_is_read_after_an_invalid_answer(guide, provider, run_agent):
    provider.replies = [call("final_answer", cents=1250, due=due) for due in ("soon", "2030-05-01")]
    invoice = run_agent(guide["agent"], strict=True).submit("read", "Please pay.").result()
    assert (invoice.cents, invoice.due) == (1250, date(2030, 5, 1))
    assert len(provider.requests) == 2


@pytest.mark.anyio
async def test_the_reader_gets_the_words_of_an_answer(guide, provider):
    provider.replies = [text("It is paid.")]
    async with examples.start(guide["agent"]) as replica, Client(replica.address) as client:
        turn = await client.submit("reply", {"chat": "ada", "text": "Is it paid?"})
        events = await guide["read_stream"](client, turn.id)
    await guide["client"].close()
    assert "".join(event for event in events if isinstance(event, str)) == "It is paid."


@pytest.mark.anyio
async def test_the_reader_discards_the_events_before_a_reset(guide):
    has_read = asyncio.Event()

    @guide["agent"].task("count")
    async def count(ctx, _):
        ctx.emit(ctx.attempt)
        await has_read.wait()
        if ctx.attempt == 1:
            raise ConnectionError("the model has broken off")

    async with examples.start(guide["agent"]) as replica, Client(replica.address) as client:
        task = await client.submit("count", None)
        seen = []

        async def stream():
            async for event in task.stream():
                seen.append(event)
                has_read.set()
                yield event

        watched = SimpleNamespace(handle=lambda _: SimpleNamespace(stream=stream))
        assert await guide["read_stream"](watched, task.id) == [2]
    assert seen == [1, StreamReset(2), 2]


def test_the_terminal_chat_refunds_with_the_model_of_the_env_file(tmp_path):
    require("openai")

    def script(request):
        last = request["messages"][-1]
        if last["content"].startswith("Refund invoice 7"):
            return call_tools(("refund", {"invoice": 7}))
        said = [message["content"] for message in request["messages"] if message["role"] in ("user", "tool")]
        return say(f"I have read {len(said)}: {last['content']}")

    (_, code), (_, variables), *_ = blocks(page("guide/tools"))
    port = free_port(3)
    environment = {name: value for name, value in CURRENT.environment(**NO_TELEMETRY).items() if "OPENAI" not in name}
    with ModelServer(script) as model:
        variables = variables.replace("# OPENAI_BASE_URL=http://127.0.0.1:8080/v1", f"OPENAI_BASE_URL={model.url()}")
        assert model.url() in variables
        (tmp_path / "bot.py").write_text(code)
        (tmp_path / ".env").write_text(variables)
        _, *words = examples.command("guide/tools", "actonce dev")
        with Process(tmp_path, *words, "--port", str(port), environment=environment) as dev:
            dev.line("dev | ready")
            with Terminal(tmp_path, "chat", "--at", f"127.0.0.1:{port}") as terminal:
                terminal.enter("Refund invoice 7")
                terminal.expect(r"Refund invoice 7\?")
                terminal.enter("y", prompt="[y/n] ")
                terminal.expect("I have read 2: Refunded")
                terminal.enter("Thanks")
                terminal.expect("I have read 3: Thanks")
            dev.process.send_signal(signal.SIGINT)
            assert dev.ended()[0] == 0
    assert json.loads((tmp_path / "refunds.jsonl").read_text())["body"] == {"invoice": 7}


@pytest.mark.anyio
async def test_an_observed_request_counts_in_the_usage_of_its_task(models):
    with ModelServer(lambda request: say("Herons wade.")) as model:
        models["MODEL"]["client"].base_url = model.url()
        async with models["MODEL"]["client"], examples.start(models["agent"]) as replica:
            task = await replica.submit("write", "herons")
            assert await task.result(WAIT_S) == "Herons wade."
            (usage,) = (await replica.explain(task.id))["usage"]
    assert (usage["model"], usage["input_tokens"]) == ("gpt-5.4-mini", INPUT_TOKENS)


def test_a_messenger_asks_for_each_refund_and_remembers_it(invoices, provider, run_agent):
    bot = run_agent(invoices["agent"], strict=True)
    provider.replies = [call("refund", invoice=7), call("refund", invoice=8)]
    turn = bot.submit("telegram", Message(id="1", chat="7", sender="8123", text="Both"))
    for choice in ("Approve", "Deny"):
        turn.signal(bot.posts("telegram")[-1]["signal"], choice)
    bot.submit("telegram", Message(id="2", chat="7", sender="8123", text="Thanks")).result()
    assert (bot.posts("refunds"), len(bot.posts("telegram"))) == ([{"invoice": 7}], 4)
    read = [one["content"] for one in provider.messages if one["content"]]
    assert read == ["Both", "Refunded.", "The user has declined.", "Done.", "Thanks"]


def test_the_guides_spare_is_asked_when_the_first_model_refuses(models, provider, run_agent, monkeypatch):
    require("pydantic_ai")
    monkeypatch.setenv("ANTHROPIC_API_KEY", "none")
    monkeypatch.setenv("ANTHROPIC_BASE_URL", provider.url.removesuffix("/v1"))
    models["MODEL"].clear()
    models["MODEL"]["model"] = models["model_with_a_spare"]()
    provider.replies = [Refusal(401, "first key"), Refusal(401, "second key")]
    with pytest.raises(TaskFailed, match=r"first key.*second key"):
        run_agent(models["agent"]).submit("reply", {"chat": "ada", "text": "Hello"}).result()


def test_a_schedule_needs_no_conversation(invoices, provider, run_agent):
    bot = run_agent(invoices["agent"], schedules=True, start="2030-01-07T07:58:00Z")
    bot.skip("3m")
    assert bot.posts("tips") == ["Done."]
    assert "2030-01-07 08:00" in str(provider.requests)


def test_a_rate_limit_counts_the_clients_own_retries(guide, provider, run_agent):
    guide["agent"].quota("model", 1, "10s", tokens=5000)

    @guide["agent"].task("ask")
    async def ask(ctx, text):
        return await guide["run_turn"](ctx, text, prompt="", quota="model", **model_of(guide))

    provider.replies = [Refusal(500)]
    bot = run_agent(guide["agent"])
    began = bot.now
    assert bot.submit("ask", "Hi").result() == "Done."
    assert len(provider.requests) == 2
    assert (bot.now - began).total_seconds() >= 10


async def no_context(city: str): ...
async def no_type(ctx, city): ...
async def no_schema(ctx, city: json.JSONDecoder): ...
async def fine(ctx): ...


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"tools": [print]}, "async def"),
        ({"tools": [no_context]}, "must take `ctx: Context` first"),
        ({"tools": [no_type]}, "city: str"),
        ({"tools": [no_schema]}, "cannot be described"),
        ({"tools": [fine, fine]}, "two tools"),
        ({"client": "openai"}, "AsyncOpenAI"),
        ({"message": 7}, "takes a text"),
        ({"context_chars": 0}, "from 1"),
    ],
)
def test_a_wrong_call_names_its_cure(guide, run_agent, options, error):
    @guide["agent"].task("wrong", retries=0)
    async def wrong(ctx, _):
        for _ in range(2):
            await guide["run_turn"](ctx, **{"message": "Hi", "prompt": "", **model_of(guide), **options})

    with pytest.raises(TaskFailed, match=error):
        run_agent(guide["agent"]).submit("wrong", None).result()


def test_a_turn_goes_on_after_odd_calls_and_an_outage(invoices, provider, run_agent):
    @invoices["agent"].task("ask", conversation=lambda _: "ada")
    async def ask(ctx, said):
        return await invoices["run_turn"](ctx, said, prompt="", tools=[invoices["remind"]], **invoices["MODEL"])

    odd = [{"text": "no JSON text"}, None, "{cut sho"]
    provider.replies = [
        call("remind", text="feed them", in_minutes=1),
        Stream([{"tool_calls": [{"function": {"name": "remind", "arguments": one}} for one in odd]}]),
        Refusal(500),
        text("I will."),
    ]
    bot = run_agent(invoices["agent"], strict=True)
    assert bot.submit("ask", "Feed the herons.").result(within="5m") == "I will."
    assert str(provider.messages).count("The reminder is set.") == 1
    assert str(provider.messages).count("The arguments are wrong") == len(odd)
