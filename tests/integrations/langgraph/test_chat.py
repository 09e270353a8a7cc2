"""`approve=True` puts a graph's interrupts to the user of a chat."""

import contextlib
import json

import pytest
from tests.agents import new_agent

pytest.importorskip("langgraph")

from langchain_core.tools import tool
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.types import interrupt
from pydantic import BaseModel
from tests.integrations.langgraph.langgraph_apps import Script

from actonce import TaskFailed
from actonce.integrations.langgraph import durable
from actonce.testing import Harness

pytestmark = pytest.mark.slow

MAIL = {"action": "send_mail", "args": {"to": "bob"}}


def asking(value, **options):
    """A graph whose subgraph asks, and says the answer in JSON."""

    def review(state):
        return {"messages": [("ai", json.dumps(interrupt(value, **options)))]}

    inner = StateGraph(MessagesState).add_node(review).add_edge(START, "review").compile()
    return StateGraph(MessagesState).add_node("inner", inner).add_edge(START, "inner").compile()


def inbox(*allowed):
    config = {f"allow_{name}": name in allowed for name in ("accept", "edit", "respond", "ignore")}
    return {"action_request": MAIL, "config": config, "description": "Send this mail?"}


@contextlib.contextmanager
def chat_with(graph, *, is_sync=False, approve=True):
    graph = durable(graph, reads=["pay"], stream=True, approve=approve)
    agent = new_agent("shop")
    agent.chat("reply", history="client")

    async def reply(ctx, message):
        return [one.text for one in (await graph.ainvoke({"messages": [("user", message["text"])]}))["messages"][1:]]

    def reply_sync(ctx, message):
        return [one.text for one in graph.invoke({"messages": [("user", message["text"])]})["messages"][1:]]

    agent.task("reply", conversation=lambda message: message["chat"], retries=0)(reply_sync if is_sync else reply)
    with Harness(agent) as bot:
        yield bot, bot.submit("reply", {"chat": "ada", "text": "Hi."})


def cards(task):
    return [event for event in task.events() if event["type"] == "approval"]


def answer(graph, verdict, **options):
    """The card, and the messages that follow the verdict. The turn waits a day, and loses its replica."""
    with chat_with(graph, **options) as (bot, task):
        (card,) = cards(task)
        bot.skip("1d")
        bot.crash()
        task.signal(card.pop("signal"), verdict)
        del card["type"]
        return card, task.result()


def reply(graph, text, **options):
    """The question, and the messages that follow a reply in words."""
    with chat_with(graph, **options) as (bot, task):
        assert not cards(task)
        (question,) = [event["text"] for event in task.events() if event["type"] == "message"]
        bot.crash()
        bot.submit("reply", {"chat": "ada", "text": text})
        return question, task.result()


@pytest.mark.parametrize("is_sync", [False, True])
def test_a_text_is_the_question(is_sync):
    card = {"name": "review", "arguments": "{}", "question": "Refund?"}
    assert answer(asking("Refund?"), True, is_sync=is_sync) == (card, ["true"])


def test_any_other_value_is_the_arguments_and_a_reason_is_no_yes():
    value = {"question": "Refund?", "euros": 40}
    card = {"name": "review", "arguments": json.dumps({"euros": 40}), "question": "Refund?"}
    assert answer(asking(value), "too much") == (card, ["false"])


@pytest.mark.parametrize(
    ("value", "verdict", "response"),
    [
        (inbox("accept"), True, {"type": "accept", "args": MAIL}),
        ([inbox("edit", "ignore")], True, {"type": "edit", "args": MAIL}),
        ([inbox("accept", "respond", "ignore")], False, {"type": "ignore", "args": None}),
        ([inbox("accept", "respond", "ignore")], "Be brief.", {"type": "response", "args": "Be brief."}),
        ([inbox("accept", "respond")], False, {"type": "response", "args": "The user denied this call."}),
        ([inbox("accept")], False, None),
    ],
)
def test_agent_inbox_gets_a_response_that_its_request_allows(value, verdict, response):
    card, said = answer(asking(value), verdict)
    assert card == {"name": "send_mail", "arguments": '{"to": "bob"}', "question": "Send this mail?"}
    assert list(map(json.loads, said)) == ([[response]] if response else [])


@pytest.mark.parametrize("is_sync", [False, True])
def test_a_request_that_cannot_be_accepted_takes_the_next_message(is_sync):
    question, (said,) = reply(asking([inbox("respond", "ignore")]), "On Monday.", is_sync=is_sync)
    assert (question, json.loads(said)) == ("Send this mail?", [{"type": "response", "args": "On Monday."}])


def test_an_interrupt_for_a_string_takes_the_next_message():
    assert reply(asking("Your name?", response_schema=str), "Ada") == ("Your name?", ['"Ada"'])


def test_an_interrupt_for_another_type_is_refused_before_the_user_is_asked():
    class Decision(BaseModel):
        euros: int

    graph = asking("How much?", response_schema=Decision)
    with chat_with(graph) as (_, task), pytest.raises(TaskFailed, match="pass approve=FUNCTION"):
        task.result()


def test_a_function_gets_agent_inboxs_value_as_it_is_and_a_warning(caplog):
    requests = []
    with chat_with(asking([inbox("accept")]), approve=lambda request: not requests.append(request)) as (_, task):
        assert task.result() == ["true"]
    assert (requests[0].tool, json.loads(requests[0].arguments)) == ("inner", [inbox("accept")])
    assert "Agent Inbox's format" in caplog.text


def agent_with(review, mode):
    agents = pytest.importorskip("langchain.agents")

    @tool
    def pay(cents: int):
        """Pays."""
        return "paid"

    middleware = agents.middleware.HumanInTheLoopMiddleware({"pay": review}, interrupt_mode=mode)
    return agents.create_agent(Script(lines=[[("pay", {"cents": 5})], "Done."]), [pay], middleware=[middleware])


@pytest.mark.parametrize("mode", ["batched", "per_call"])
def test_the_middlewares_card_belongs_to_the_models_call(mode):
    card = {"id": "pay00", "name": "pay", "arguments": '{"cents": 5}'}
    assert answer(agent_with(True, mode), True) == (card, ["", "paid", "Done."])
    described = {"allowed_decisions": ["approve", "reject"], "description": "Pay five cents?"}
    shown, said = answer(agent_with(described, mode), "too much")
    assert (shown, "too much" in said[1]) == (card | {"question": "Pay five cents?"}, True)


@pytest.mark.parametrize("mode", ["batched", "per_call"])
def test_the_user_answers_in_place_of_a_tool_that_only_allows_that(mode):
    graph = agent_with({"allowed_decisions": ["respond"], "description": "How?"}, mode)
    assert reply(graph, "In cash.") == ("How?", ["", "In cash.", "Done."])


@pytest.mark.parametrize("mode", ["batched", "per_call"])
def test_a_new_price_in_the_middlewares_description_is_asked_again(mode):
    prices = [40]
    review = {"allowed_decisions": ["approve", "reject"], "description": lambda *_: f"Pay {prices[-1]}?"}
    with chat_with(agent_with(review, mode)) as (bot, task):
        prices.append(45)
        bot.crash()
        for question in ("Pay 40?", "Pay 45?"):
            assert cards(task)[-1]["question"] == question
            task.signal(cards(task)[-1]["signal"], True)
        assert task.result() == ["", "paid", "Done."]
