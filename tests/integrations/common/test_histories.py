"""An app's own history goes into a conversation once, and a client reads it back whole."""

import asyncio
import contextlib
import json

import pytest
from tests.agents import new_agent
from tests.integrations.crashes import agent_of, turn
from tests.integrations.local import outcome, running
from tests.integrations.state.state_apps import OpenAI
from tests.marks import require

import actonce
from actonce.integrations.histories import import_list, load_history, read_list, unbundled

pytestmark = [pytest.mark.slow, pytest.mark.anyio]

TEXTS = [*(f"message {number}" for number in range(1100)), "blob " * 60_000]


async def check_round_trip(adapter, load, expected, folder):
    agent = new_agent("app")

    @agent.task("chat", retries=1)
    def chat(ctx, is_first):
        ctx.from_thread(adapter.import_history, load if is_first else lambda: 1 / 0)
        assert ctx.attempt == 2 or not is_first

    async with running(agent, folder) as replica, actonce.Client(replica.address) as client:
        for is_first in (True, False):
            await outcome(replica, "chat", is_first, conversation="ada")
        assert await adapter.read_history(client, "chat", "ada") == expected
        assert await adapter.read_history(client, "chat", "bob") == []
        assert await adapter.read_history(replica, "chat", "ada", name="other") == []
        with actonce.SyncClient(replica.address) as blocking:
            assert await asyncio.to_thread(adapter.read_history, blocking, "chat", "ada") == expected


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr("actonce.facade.status.memory.PAGE_BYTES", 5000)


async def test_openai_agents(tmp_path):
    items = [{"role": "user", "content": text} for text in TEXTS]
    with contextlib.closing(require("agents").SQLiteSession("ada")) as session:
        await session.add_items(items)
        await check_round_trip(require("actonce.integrations.openai_agents"), session.get_items, items, tmp_path)


async def test_pydantic_ai(tmp_path):
    ai = require("pydantic_ai")
    image = ai.BinaryImage(bytes(range(256)) * 1000, media_type="image/png", identifier="photo")
    messages = [ai.ModelRequest([ai.UserPromptPart(content)]) for content in [*TEXTS, [image]]]
    await check_round_trip(require("actonce.integrations.pydantic_ai"), lambda: messages, messages, tmp_path)


def test_a_session_reads_and_pops_into_a_long_import(monkeypatch):
    require("agents")
    adapter = require("actonce.integrations.openai_agents")
    monkeypatch.setattr("actonce.integrations.histories.SINGLE_ITEMS_MAX", 1)
    items = [{"role": "user", "content": text} for text in "abcd"]

    async def handler(ctx, _):
        await adapter.import_history(lambda: items)
        session = adapter.ConversationSession()
        return [
            await session.get_items(3),
            await session.pop_item(),
            await session.pop_item(),
            await session.get_items(),
        ]

    assert turn(agent_of(handler), "history")[0][0] == [items[1:], items[3], items[2], items[:2]]


@pytest.mark.parametrize("dropped", range(4))
def test_a_processor_drops_any_message_of_a_long_import(dropped, monkeypatch):
    ai = require("pydantic_ai")
    adapter = require("actonce.integrations.pydantic_ai")
    monkeypatch.setattr("actonce.integrations.histories.SINGLE_ITEMS_MAX", 2)
    drop = require("pydantic_ai.capabilities").ProcessHistory(lambda old: old[:dropped] + old[dropped + 1 :])
    assistant = ai.Agent("test", capabilities=[drop, adapter.ActonceDurability(history=True)])
    pairs = [(ai.ModelRequest.user_text_prompt(text), ai.ModelResponse([ai.TextPart(text)])) for text in "ab"]

    async def handler(ctx, _):
        await adapter.import_history(lambda: [*pairs[0], *pairs[1]])
        result = await assistant.run("c")
        assert unbundled(ctx.conversation.list("messages")) == json.loads(result.all_messages_json())

    turn(agent_of(handler), "messages")


async def test_a_history_that_is_rewritten_between_two_pages_is_read_again():
    versions = iter([{"1": "a", "2": "b"}])

    class OneItemAPage:
        async def conversation(self, kind, key, *, name, after):
            items = next(versions, {"3": "b", "4": "c"})
            first, *rest = (member for member in items if member > after)
            page = {"shape": "list", "value": [items[first]], "sources": {first: {}}}
            return {"memory": {name: page | {"next": first} if rest else page}}

    assert await read_list(OneItemAPage(), "chat", "ada", "history", list) == ["b", "c"]


def test_an_erased_history_is_not_imported_again(run_agent):
    agent = new_agent("app")

    async def load():
        return ["private"]

    @agent.task("turn")
    async def turn(ctx, text):
        await import_list("messages", load, list)
        if text == "forget me":
            await ctx.erase_conversation()
        return list(ctx.conversation.list("messages"))

    bot = run_agent(agent)
    assert bot.submit("turn", "hello", conversation="ada").result() == ["private"]
    bot.submit("turn", "forget me", conversation="ada")
    bot.skip("1m")
    assert bot.submit("turn", "hello", conversation="ada").result() == []


@pytest.mark.parametrize(
    ("loaded", "expected"), [(None, []), ("", []), ("null", []), ('["a"]', ["a"]), (b'["a"]', ["a"])]
)
async def test_a_history_may_be_none_or_json(loaded, expected):
    assert await load_history(lambda: loaded) == expected


@pytest.mark.parametrize("loaded", ["hello", '"hello"', {"role": "user"}, b"\xff", 7])
async def test_anything_else_is_no_history(loaded):
    with pytest.raises(actonce.ConfigError, match="list of messages"):
        await load_history(lambda: loaded)


def test_pydantic_ai_explains_a_history_that_ends_in_a_tool_call():
    ai = require("pydantic_ai")
    adapter = require("actonce.integrations.pydantic_ai")
    assistant = ai.Agent("test", capabilities=[adapter.ActonceDurability(history=True)])
    messages = [ai.ModelRequest.user_text_prompt("a"), ai.ModelResponse([ai.ToolCallPart("refund", {})])]

    async def handler(ctx, _):
        await adapter.import_history(lambda: ai.ModelMessagesTypeAdapter.dump_json(messages))
        return (await assistant.run("b")).all_messages()[0].parts[0].content

    with pytest.raises(actonce.TaskFailed, match=r"tool calls \(refund\).*import_history .*repair_messages"):
        turn(agent_of(handler), "messages")
    messages = ai.messages.repair_messages(messages)
    assert turn(agent_of(handler), "messages")[0][0] == "a"


def test_openai_agents_explains_a_history_that_ends_in_a_tool_call(caplog):
    kit = OpenAI()
    items = [
        {"role": "user", "content": "a"},
        {"type": "function_call", "call_id": "1", "name": "refund", "arguments": ""},
    ]
    desk = kit.agent([], [])

    async def handler(ctx, _):
        await kit.adapter.import_history(lambda: json.dumps(items))
        await kit.run(ctx, desk, None)

    turn(agent_of(handler), "history")
    assert [item["content"] for item in desk.model.calls[0].input] == ["a", "go"]
    assert "tool 'refund' without a result" in caplog.text
