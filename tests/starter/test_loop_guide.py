"""The guide of `actonce.loop`, and its errors for wrong arguments."""

import json

import pytest
from tests.docs import examples
from tests.docs.pages import DOCS, blocks
from tests.marks import require
from tests.starter.provider import Refusal, Stream, call, text

from actonce import TaskFailed
from actonce.channels import Message

pytestmark = pytest.mark.slow


@pytest.fixture
def guide(provider, monkeypatch):
    monkeypatch.setenv("OPENAI_API_KEY", "none")
    monkeypatch.setenv("TELEGRAM_TOKEN", "1:none")
    return examples.load("agent-loop")


def test_the_opening_agent_has_twenty_lines_and_passes_the_guides_test(guide, run_agent, monkeypatch):
    assert len(blocks(DOCS / "howto" / "agent-loop.md")[0][1].splitlines()) <= 20
    guide["test_a_refund_is_made_once_despite_a_crash"](run_agent, monkeypatch)


def test_a_messenger_asks_for_each_refund_and_remembers_it(guide, provider, run_agent):
    bot = run_agent(guide["agent"], strict=True)
    provider.replies = [call("refund", invoice=7), call("refund", invoice=8)]
    turn = bot.submit("telegram", Message(id="1", chat="7", sender="8123", text="Both"))
    for choice in ("Approve", "Deny"):
        turn.signal(bot.posts("telegram")[-1]["signal"], choice)
    bot.submit("telegram", Message(id="2", chat="7", sender="8123", text="Thanks")).result()
    assert (bot.posts("refunds"), len(bot.posts("telegram"))) == ([{"invoice": 7}], 4)
    read = [one["content"] for one in provider.messages if one["content"]]
    assert read == ["Both", "Refunded.", "The user has declined.", "Done.", "Thanks"]


def test_the_guides_spare_is_asked_when_the_first_model_refuses(guide, provider, run_agent, monkeypatch):
    require("pydantic_ai")
    monkeypatch.setenv("ANTHROPIC_API_KEY", "none")
    monkeypatch.setenv("ANTHROPIC_BASE_URL", provider.url.removesuffix("/v1"))
    guide["MODEL"].update(client=None, model=guide["model_with_a_spare"]())
    provider.replies = [Refusal(401, "first key"), Refusal(401, "second key")]
    with pytest.raises(TaskFailed, match=r"first key.*second key"):
        run_agent(guide["agent"]).submit("reply", {"chat": "ada", "text": "Hello"}).result()


def test_a_schedule_needs_no_conversation(guide, provider, run_agent):
    bot = run_agent(guide["agent"], schedules=True, start="2030-01-07T07:58:00Z")
    bot.skip("3m")
    assert bot.posts("tips") == ["Done."]
    assert "2030-01-07 08:00" in str(provider.requests)


def test_a_rate_limit_counts_the_clients_own_retries(guide, provider, run_agent):
    guide["agent"].quota("model", 1, "10s", tokens=5000)

    @guide["agent"].task("ask")
    async def ask(ctx, text):
        return await guide["run_turn"](ctx, text, prompt="", quota="model", **guide["MODEL"])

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
            await guide["run_turn"](ctx, **{"message": "Hi", "prompt": "", **guide["MODEL"], **options})

    with pytest.raises(TaskFailed, match=error):
        run_agent(guide["agent"]).submit("wrong", None).result()


def test_a_turn_goes_on_after_odd_calls_and_an_outage(guide, provider, run_agent):
    @guide["agent"].task("ask", conversation=lambda _: "ada")
    async def ask(ctx, said):
        return await guide["run_turn"](ctx, said, prompt="", tools=[guide["remind"]], **guide["MODEL"])

    odd = [{"text": "no JSON text"}, None, "{cut sho"]
    provider.replies = [
        call("remind", text="feed them", in_minutes=1),
        Stream([{"tool_calls": [{"function": {"name": "remind", "arguments": one}} for one in odd]}]),
        Refusal(500),
        text("I will."),
    ]
    assert run_agent(guide["agent"], strict=True).submit("ask", "Feed the herons.").result(within="5m") == "I will."
    assert str(provider.messages).count("The reminder is set.") == 1
    assert str(provider.messages).count("The arguments are wrong") == len(odd)
