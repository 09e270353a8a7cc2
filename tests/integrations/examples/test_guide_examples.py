"""Runs the examples of the pages on frameworks, and checks what those pages say of them."""

import asyncio
import runpy
from pathlib import Path
from types import SimpleNamespace

import pytest
from tests.docs.examples import load, start
from tests.docs.pages import blocks, page
from tests.integrations.model_server import NO_TELEMETRY
from tests.marks import require

from actonce import Client, FileSink

pytestmark = pytest.mark.slow

HELLO = {"chat": "ada", "text": "hello"}


@pytest.fixture(autouse=True)
def offline(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("OPENAI_API_KEY", raising=False)
    for name, value in NO_TELEMETRY.items():
        monkeypatch.setenv(name, value)


def shared_example(text):
    (code,) = (code for _, code in blocks(page("frameworks")) if text in code)
    return code


def turn(agent, kind):
    return agent.task(kind, conversation=lambda message: message["chat"])


def serve(agent, kind, graph):
    @turn(agent, kind)
    async def handler(ctx, message):
        return (await graph.ainvoke({"messages": [("user", message["text"])]}))["messages"][-1].text


def price_approver(ctx, prices):
    async def approve(request):
        ctx.emit({"type": "approval", "signal": request.signal, "question": f"Pay {prices['lamp']} euros?"})
        return await ctx.wait_for(request.signal)

    return approve


@pytest.mark.anyio
@pytest.mark.parametrize(
    ("guide", "library", "expected"),
    [("langgraph", "langgraph", ["hello", "Message 1"]), ("pydantic-ai", "pydantic_ai", ["hello"])],
)
async def test_a_web_process_reads_the_history(guide, library, expected):
    require(library)
    example = load(guide)
    async with start(example["agent"]) as replica, Client(replica.address) as client:
        await (await client.submit("reply", HELLO)).result(60)
        assert await example["texts"](client, "ada") == expected


# LangGraph, and the examples that all adapters share


@pytest.fixture
def lg():
    require("langgraph")
    return SimpleNamespace(**load("langgraph"))


def graph_of(lg, *nodes):
    return lg.durable(lg.StateGraph(lg.MessagesState).add_sequence(nodes).set_entry_point(nodes[0].__name__).compile())


def test_the_quota_example_of_the_frameworks_continues_the_langgraph_guide(lg):
    exec(shared_example("agent.quota"), vars(lg))
    lg.agent.check()


def test_the_marked_tool_refunds_once(lg, run_agent):
    refunds = []
    lg.bank = SimpleNamespace(refund=lambda *arguments: refunds.append(arguments))
    exec(shared_example("bank.refund"), vars(lg))

    def pay(state):
        return {"messages": [("ai", lg.refund.invoke({"order": 7, "euros": 40}))]}

    serve(lg.agent, "pay", graph_of(lg, pay))
    bot = run_agent(lg.agent)
    bot.crash(at="during effect")
    task = bot.submit("pay", HELLO)
    task.resolve("posted")
    assert "carried out" in task.result()
    assert refunds == [(7, 40)]


@pytest.mark.parametrize(("is_answered", "expected"), [(True, "Paid 40."), (False, "Not bought.")])
def test_the_approver_asks_the_desk_and_denies_after_its_timeout(lg, run_agent, is_answered, expected):
    exec(shared_example("ask_desk"), vars(lg) | {"graph": lg.buyer})
    lg.agent.sink("desk", FileSink("desk.jsonl"))
    bot = run_agent(lg.agent, strict=True)
    task = bot.submit("order", HELLO)
    (question,) = bot.posts("desk")
    assert "Buy it for 40 euros?" in question["text"]
    if is_answered:
        task.signal(question["signal"], True)
    assert task.result(within="3d") == expected


def test_a_finished_node_is_skipped(lg, run_agent):
    calls = []

    def research(state):
        calls.append("research")
        return {"messages": [("ai", "notes")]}

    def draft(state):
        calls.append("draft")
        if calls.count("draft") == 1:
            raise ConnectionError("the model is down")
        return {"messages": [("ai", "article")]}

    serve(lg.agent, "write", graph_of(lg, research, draft))
    assert run_agent(lg.agent).submit("write", HELLO).result() == "article"
    assert calls == ["research", "draft", "draft"]


def test_a_graph_asks_again_for_a_new_price(lg, run_agent):
    lg.agent.chat("buy")
    serve(lg.agent, "buy", lg.buyer)
    bot = run_agent(lg.agent)
    task = bot.submit("buy", HELLO)
    lg.PRICES["lamp"] = 45
    bot.deploy(lg.agent)
    for question in ("Buy it for 40 euros?", "Buy it for 45 euros?"):
        card = [event for event in task.events() if event["type"] == "approval"][-1]
        assert card["question"] == question
        task.signal(card["signal"], True)
    assert task.result() == "Paid 45."


def test_an_assigned_checkpointer_gives_its_thread(lg, run_agent):
    saver = require("langgraph.checkpoint.memory").InMemorySaver()
    lg.builder.compile(saver).invoke({"messages": [("user", "hello")]}, {"configurable": {"thread_id": "ada"}})
    lg.graph.checkpointer = saver
    assert run_agent(lg.agent).submit("reply", HELLO).result() == "Message 2"


def test_the_label_stays_out_of_the_chat(lg, run_agent):
    @turn(lg.agent, "label")
    async def label(ctx, message):
        await lg.labeller.ainvoke({"messages": [("user", f"Label this: {message['text']}")]})
        state = await lg.graph.ainvoke({"messages": [("user", message["text"])]})
        return len(state["messages"])

    assert run_agent(lg.agent).submit("label", HELLO).result() == 2


def test_two_chats_share_the_store(lg, run_agent):
    def greet(state, runtime):
        name = state["messages"][-1].text
        known = runtime.store.get(("users",), name)
        runtime.store.put(("users",), name, {"seen": True})
        return {"messages": [("ai", "Welcome back" if known else "Welcome")]}

    serve(lg.agent, "visit", graph_of(lg, greet))
    bot = run_agent(lg.agent)
    assert bot.submit("visit", {"chat": "phone", "text": "Ada"}).result() == "Welcome"
    assert bot.submit("visit", {"chat": "laptop", "text": "Ada"}).result() == "Welcome back"


# OpenAI Agents

TRAVEL = '''
from agents import Agent, RunContextWrapper, function_tool
from pydantic import BaseModel


class Trip(BaseModel):
    seats: int = 0


@function_tool
def book_seat(wrapper: RunContextWrapper[Trip]) -> str:
    """Book one seat."""
    wrapper.context.seats += 1
    return "booked"


booking = Agent(name="booking", tools=[book_seat])
triage = Agent(name="triage", handoffs=[booking])
'''
"""The agents that the page takes for the reader's own."""


@pytest.fixture
def sdk():
    require("agents").set_tracing_disabled(True)
    file = Path("bot.py").resolve()
    code = [code for language, code in blocks(page("openai-agents")) if language == "python"]
    file.write_text("\n\n".join([TRAVEL, *code]))
    return SimpleNamespace(**runpy.run_path(str(file)))


def scripted(*answers):
    """A model that gives these answers: a text, or the name and the arguments of a call."""
    from agents.testing import ScriptedModel, assistant_message, function_call

    return ScriptedModel(
        [[assistant_message(one) if isinstance(one, str) else function_call(*one, call_id=one[0])] for one in answers]
    )


MAIL = ("send_mail", {"to": "Bob", "text": "I am late."})


def test_a_crash_repeats_no_model_call(sdk, run_agent):
    sdk.assistant.model = scripted(MAIL, "I told Bob.")
    bot = run_agent(sdk.agent)
    bot.crash(at="before return")
    assert bot.submit("reply", HELLO).result() == "I told Bob."
    assert len(sdk.assistant.model.calls) == 2


def test_the_model_sees_the_old_items(sdk, run_agent):
    old_session = sdk.SQLiteSession("ada", "chats.db")
    asyncio.run(old_session.add_items([{"role": "user", "content": "I am Ada."}]))
    old_session.close()
    sdk.assistant.model = scripted("Ada.")
    run_agent(sdk.agent).submit("moved", HELLO)
    assert sdk.assistant.model.last_call.input[0]["content"] == "I am Ada."


def test_an_unrecorded_tool_can_wait(sdk, run_agent):
    model = scripted(("ask_manager", {"question": "A discount?"}), "You get 10%.")
    deputy = sdk.Agent(name="Deputy", tools=[sdk.ask_manager], model=model)

    @sdk.agent.task("escalate")
    async def escalate(ctx, text):
        return (await sdk.run(deputy, text)).final_output

    task = run_agent(sdk.agent, strict=True).submit("escalate", "I want a discount.")
    task.signal("manager", "10%")
    assert task.result() == "You get 10%."


def test_a_run_asks_again_for_a_new_price(sdk, run_agent):
    prices = {"lamp": 40}

    @sdk.function_tool(needs_approval=True)
    def buy_lamp() -> str:
        return f"Paid {prices['lamp']}."

    model = scripted(("buy_lamp", {}))
    clerk = sdk.Agent(name="Clerk", tools=[buy_lamp], tool_use_behavior="stop_on_first_tool", model=model)
    sdk.agent.chat("buy")

    @turn(sdk.agent, "buy")
    async def buy(ctx, message):
        return (
            await sdk.run(clerk, message["text"], reads=["buy_lamp"], approve=price_approver(ctx, prices))
        ).final_output

    bot = run_agent(sdk.agent)
    task = bot.submit("buy", HELLO)
    prices["lamp"] = 45
    bot.deploy(sdk.agent)
    assert "Pay 45 euros?" in [event.get("question") for event in task.events()]
    task.signal("approval:buy_lamp", True)
    assert task.result() == "Paid 45."


def test_the_handler_sees_the_events(sdk, run_agent):
    from actonce.integrations.openai_agents import run_streamed

    @turn(sdk.agent, "watch")
    async def watch(ctx, message):
        result = run_streamed(sdk.assistant, message["text"], session=sdk.ConversationSession())
        async for event in result.stream_events():
            if event.type == "run_item_stream_event":
                ctx.emit(event.name)
        return result.final_output

    sdk.assistant.model = scripted(MAIL, "I told Bob.")
    task = run_agent(sdk.agent).submit("watch", HELLO)
    assert task.events() == ["tool_called", "tool_output", "message_output_created"]


def test_the_context_is_restored(sdk, run_agent):
    sdk.triage.model = scripted(("transfer_to_booking", {}))
    sdk.booking.model = scripted(("book_seat", {}), "Booked.")
    bot = run_agent(sdk.agent)
    bot.crash(at="before return")
    bot.submit("travel", HELLO)
    assert bot.memory("trip", conversation=("travel", "ada")) == {"seats": 1}


# PydanticAI


@pytest.fixture
def ai():
    require("pydantic_ai")
    return SimpleNamespace(**load("pydantic-ai"))


def test_the_run_starts_from_the_old_messages(ai, run_agent, monkeypatch):
    results = []
    run = ai.assistant.run

    async def watched_run(text):
        results.append(await run(text))
        return results[-1]

    monkeypatch.setattr(ai.assistant, "run", watched_run)
    run_agent(ai.agent).submit("moved", HELLO).result()
    assert results[0].all_messages()[0].parts[0].content == "I am Ada."


def test_approvals_ask_again_for_a_new_price(ai, run_agent):
    from actonce.integrations.pydantic_ai import Approvals

    prices = {"lamp": 40}
    clerk = ai.Agent("test", name="clerk", capabilities=[ai.ActonceDurability(reads=["buy_lamp"])])
    ai.agent.chat("buy")

    @clerk.tool_plain(requires_approval=True)
    def buy_lamp() -> str:
        return f"Paid {prices['lamp']}."

    @turn(ai.agent, "buy")
    async def buy(ctx, message):
        return (await clerk.run(message["text"], capabilities=[Approvals(price_approver(ctx, prices))])).output

    bot = run_agent(ai.agent)
    task = bot.submit("buy", HELLO)
    prices["lamp"] = 45
    bot.deploy(ai.agent)
    card = [event for event in task.events() if "question" in event][-1]
    assert card["question"] == "Pay 45 euros?"
    task.signal(card["signal"], True)
    assert "Paid 45." in task.result()
