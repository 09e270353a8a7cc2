"""However a turn of two tool calls ends, the bank, the page and the model's next request agree, in all four loops."""

import asyncio
from itertools import product

import pytest
from tests.integrations.alike.refunds import (
    ADAPTERS,
    LOOPS,
    POINTS,
    PROMPT,
    REQUEST,
    TIMEOUT_S,
    Desk,
    answer_of_graph,
    chat_model,
    langgraph,
    openai_agents,
    own_loop,
    pydantic_ai,
)
from tests.integrations.alike.threads import without_threads  # noqa: F401
from tests.marks import others_soak, require
from tests.runtime.harness import run
from tests.simulation.chats.ui_pages import reopen

from actonce.core.app import VERSION_VARIABLE
from actonce.facade.status.chats import ChatTurn
from actonce.features.chats.calls import NOT_RUN, UNKNOWN
from actonce.features.chats.recall import Recall
from actonce.server.http.chats.ai_sdk_parts import WAS_STOPPED

pytestmark = pytest.mark.slow


async def stop(desk):
    await desk.stop()


async def typing(desk):
    desk.in_background(desk.say("Not the others"))


async def failure(desk):
    desk.breaks.set()


async def kill(desk):
    owner = desk.lab.state(desk.task).claim.author
    desk.lab.kill(owner)
    desk.user.at = "b" if owner == "a" else "a"


async def deploy(desk):
    desk.environment.setenv(VERSION_VARIABLE, "2")
    desk.lab.restart("a")
    await desk.lab.formed()


async def end_and_compare(loop, ending, point):
    desk = Desk(loop, point)
    needs_lookup = ending in (stop, failure) and point.startswith(("sending", "refunded"))
    with pytest.MonkeyPatch.context() as desk.environment:
        await desk.begin("abc" if ending is kill else "a")
        assert desk.reached.is_set()
        await ending(desk)
        await asyncio.sleep(2)
        await desk.page.load()
        desk.goes_on.set()
        await desk.approve_until()
        await asyncio.sleep(4 * TIMEOUT_S if needs_lookup else 1)
        if ending in (kill, deploy):
            assert sorted(desk.refunds) == [1, 2]
        elif ending is typing:
            assert sorted(desk.refunds) == sorted(desk.approved), "an approved refund was dropped"
        else:
            assert (await desk.user.turns())[0]["state"] == ("stopped" if ending is stop else "failed")
        for text in ("Has it worked?", "Are you sure?"):
            await desk.say(text)
            await assert_all_agree(desk)


async def assert_all_agree(desk):
    made = sorted(desk.refunds)
    assert len(made) == len(set(made))
    assert set(made) <= set(desk.approved)

    cards = await desk.cards()
    assert sorted(one for one in cards if cards[one]["state"] == "output-available") == made, "the page is wrong"
    for card in cards.values():
        assert card["state"].startswith("output-")
        assert card.get("errorText") != WAS_STOPPED

    told = desk.told()
    assert sorted(invoice for invoice, result in told if f"R-{invoice}" in result) == made, "the model is misled"
    assert len(told) == len(dict(told))
    assert dict(told).keys() >= cards.keys()
    assert UNKNOWN not in dict(told).values()
    assert str(desk.requests[-1]).count(REQUEST) == 1 or not cards
    assert str(desk.requests[-1]).count(PROMPT) == 1


SAMPLE = [
    (own_loop, stop, "refunded 2"),
    (own_loop, typing, "card 2"),
    (own_loop, deploy, "card 2"),
    (langgraph, stop, "model 2"),
    (langgraph, typing, "card 2"),
    (openai_agents, failure, "model 2"),
    (openai_agents, stop, "sending 2"),
    (pydantic_ai, stop, "card 2"),
    (pydantic_ai, kill, "card 2"),
]
ROWS = product(LOOPS, [stop, typing, failure, kill, deploy], POINTS)


@pytest.mark.parametrize(
    ("loop", "ending", "point"), [pytest.param(*row, marks=() if row in SAMPLE else pytest.mark.soak) for row in ROWS]
)
def test_the_bank_the_page_and_the_model_agree(loop, ending, point):
    run(end_and_compare, loop, ending, point)


@pytest.mark.parametrize(
    ("bug", "ending", "point", "finding"),
    [
        ((Recall, "_row", lambda *_: []), stop, "model 2", "the model is misled"),
        ((ChatTurn, "holds_approved_call", False), typing, "card 2", "an approved refund was dropped"),
        ((ChatTurn, "fates", {}), stop, "refunded 2", "the page is wrong"),
    ],
)
def test_a_planted_bug_is_caught(bug_patch, bug, ending, point, finding):
    bug_patch.setattr(*bug)
    with pytest.raises(AssertionError, match=finding):
        run(end_and_compare, openai_agents, ending, point)


async def ended(loop, ending, point):
    desk = Desk(loop, point)
    await desk.begin()
    await ending(desk)
    await asyncio.sleep(2)
    return desk


@pytest.mark.parametrize("loop", others_soak(LOOPS, but=[langgraph]))
def test_a_call_in_doubt_is_told_as_unknown_and_its_card_follows_the_lookup(loop):
    async def scenario():
        desk = await ended(loop, stop, "refunded 2")
        await desk.say("Has it worked?")
        assert desk.told() == [(1, "R-1"), (2, UNKNOWN)]
        assert (await desk.cards())[2]["errorText"] == WAS_STOPPED
        desk.goes_on.set()
        await asyncio.sleep(30)
        assert (await desk.cards())[2]["state"] == "output-available"

    run(scenario)


@pytest.mark.parametrize("loop", others_soak(LOOPS, but=[langgraph, pydantic_ai]))
@pytest.mark.parametrize("has_gone_on", others_soak([False, True], but=[True]))
def test_a_turn_that_an_operator_retries_is_read_once(loop, has_gone_on):
    async def scenario():
        desk = await ended(loop, stop, "model 2")
        desk.goes_on.set()
        if has_gone_on:
            await desk.say("Has it worked?")
        await desk.user.ask(f"POST /retry/{desk.task}", {})
        await desk.approve_until()
        would_start_anew = loop is langgraph and has_gone_on
        assert (await desk.user.turns())[0]["state"] == ("failed" if would_start_anew else "done")
        await desk.say("Are you sure?")
        await assert_all_agree(desk)

    run(scenario)


@pytest.mark.parametrize("loop", others_soak(LOOPS, but=[langgraph]))
@pytest.mark.parametrize("ending", [stop, deploy])
def test_the_calls_are_read_once_if_the_next_turn_is_stopped_or_replayed(loop, ending, monkeypatch):
    async def scenario():
        desk = await ended(loop, stop, "model 2")
        desk.environment = monkeypatch
        desk.invoices = [3]
        desk.goes_on.set()
        await desk.say(f"{REQUEST}, and 3")
        await ending(desk)
        await asyncio.sleep(5)
        if ending is deploy:
            await (await reopen(desk.user)).click(True)
        await desk.say("Has it worked?")
        assert desk.told() == [(1, "R-1"), (2, "R-2"), (3, NOT_RUN if ending is stop else "R-3")]

    run(scenario)


@pytest.mark.parametrize("loop", others_soak(LOOPS, but=[openai_agents]))
@pytest.mark.parametrize("route", ["POST /erasures", "DELETE /conversations"])
@pytest.mark.parametrize("has_ended", others_soak([True, False], but=[False]))
def test_an_erasure_or_a_deletion_removes_the_calls(loop, route, has_ended):
    async def scenario():
        desk = Desk(loop, "model 2")
        await desk.begin()
        if has_ended:
            await desk.stop()
            await asyncio.sleep(2)
        await desk.user.ask(f"{route}/reply/ada", {})
        await asyncio.sleep(10)
        await desk.say("Has it worked?")
        assert desk.told() == []
        if route == "POST /erasures":
            assert not desk.lab.engine("a").ledger.view_of(desk.task).steps_of(desk.task)

    run(scenario)


@pytest.mark.parametrize("loop", others_soak(LOOPS, but=[pydantic_ai]))
def test_an_edited_request_that_has_led_to_nothing_is_not_read(loop):
    async def scenario():
        desk = await ended(loop, stop, "card 1")
        await (await reopen(desk.user)).edit(0, "Hello")
        assert [one["role"] for one in desk.requests[-1]] == ["system", "user"]
        assert "Hello" in str(desk.requests[-1])

    run(scenario)


@pytest.mark.parametrize("loop", others_soak(ADAPTERS, but=[pydantic_ai]))
def test_typing_delivers_a_click_that_the_page_has_kept_back_and_declines_all_other_cards(loop):
    async def scenario():
        desk = Desk(loop, "card 1", invoices=(1, 2, 3))
        await desk.begin()
        card = (await desk.cards())[1]
        card |= {"state": "approval-responded", "approval": card["approval"] | {"approved": True}}
        await desk.page.say("Not the others")
        assert desk.refunds == [1]
        assert await desk.user.turns("state") == [("done",), ("done",)]

    run(scenario)


def interrupting_tool(desk):
    interrupt = require("langgraph.types").interrupt
    tool = desk.tool(asks=lambda invoice: interrupt(f"Refund invoice {invoice}?"))
    return answer_of_graph(require("langchain.agents").create_agent(chat_model(desk), [tool]))


def own_tool_node(desk):
    graphs = require("langgraph.graph")
    model = chat_model(desk)
    tool = require("langchain_core.tools").tool(desk.tool())

    async def think(state):
        return {"messages": [await model.ainvoke(state["messages"])]}

    async def tools(state):
        return {"messages": [await tool.ainvoke(call) for call in state["messages"][-1].tool_calls]}

    builder = graphs.StateGraph(graphs.MessagesState).add_node(think).add_node(tools)
    builder.add_edge(graphs.START, "think").add_edge("tools", "think")
    return answer_of_graph(
        builder.add_conditional_edges("think", require("langgraph.prebuilt").tools_condition).compile()
    )


@pytest.mark.parametrize(
    ("graph", "point", "results"),
    [
        (interrupting_tool, "card 2", [NOT_RUN, NOT_RUN]),
        (interrupting_tool, "model 2", ["R-1", "R-2"]),
        (own_tool_node, "model 2", ["R-1", "R-2"]),
        (own_tool_node, "sending 2", ["R-1", UNKNOWN]),
    ],
)
def test_other_shapes_of_graph_are_read_too(graph, point, results):
    async def scenario():
        desk = await ended(graph, stop, point)
        await desk.say("Has it worked?")
        assert sorted(desk.told()) == list(enumerate(results, 1))
        assert desk.requests[-1][0]["content"] == REQUEST

    run(scenario)
