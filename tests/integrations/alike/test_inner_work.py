"""The effects, subgraphs and tasks of a LangGraph node keep their own records in a rerun or a retry."""

import asyncio
from typing import TypedDict
from uuid import uuid4

import pytest
from tests.agents import new_agent
from tests.integrations.alike.bank import PEOPLE, RECEIPTS, Bank, assert_stopped, result_of, running

pytest.importorskip("langgraph")

from langchain_core.messages import AIMessage
from langchain_core.tools import tool
from langgraph.func import task
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.prebuilt import ToolNode
from langgraph.types import Command, RetryPolicy, interrupt

from actonce import TaskFailed, current_context
from actonce.features.replay.records import Record
from actonce.features.steps.numbering import Claim
from actonce.integrations.langgraph import durable, effect
from actonce.testing import Harness

pytestmark = pytest.mark.slow

RETRY = RetryPolicy(initial_interval=0.1, jitter=False)


class State(TypedDict):
    value: object


@pytest.fixture
def bank():
    return Bank()


def chain(*functions, checkpointer=None, **options):
    """Return a graph whose nodes pass a value through these async functions."""
    builder, last = StateGraph(State), START
    for number, function in enumerate(functions):

        async def node(state, function=function):
            return {"value": await function(state["value"])}

        builder.add_node(f"node{number}", node, **options).add_edge(last, f"node{number}")
        last = f"node{number}"
    return builder.compile(checkpointer=checkpointer)


def calling(graph):
    async def call(value, config=None):
        return (await graph.ainvoke({"value": value}, config))["value"]

    return call


def in_node(function, **options):
    return calling(durable(chain(function, **options)))


def stumbling(bank):
    async def answer(value):
        bank.fail_once()
        return value

    return answer


WAYS = {
    "effect": lambda function: function,
    "task": task,
    "subgraph": lambda function: calling(chain(function)),
    "subgraph without checkpoints": lambda function: calling(chain(function, checkpointer=False)),
}
each_way = pytest.mark.parametrize("way", WAYS.values(), ids=WAYS)


@each_way
def test_gathered_payments_keep_their_receipts_after_a_crash(bank, way):
    assert result_of(in_node(lambda _: bank.serve_all(way(bank.pay))), "after effect pay#2") == RECEIPTS
    assert sorted(bank.paid) == PEOPLE


def test_numbers_that_ignore_the_input_are_caught(bank, bug_patch):
    bug_patch.setattr(Claim, "take_equal", lambda claim: bool(claim._free()) and claim._take(min(claim._free())))
    bug_patch.setattr(Claim, "_check_not_mistaken", lambda *_: None)
    result_of(in_node(lambda _: bank.serve_all(bank.pay)), "after effect pay#2")
    assert sorted(bank.paid) != PEOPLE


@each_way
def test_gathered_payments_keep_their_receipts_in_the_turn_after_an_interrupt(bank, way):
    async def node(_):
        receipts = await bank.serve_all(way(bank.pay))
        interrupt("Is that all?")
        return receipts

    graph = durable(chain(node))

    async def turn(is_answer):
        return (await graph.ainvoke(Command(resume=True) if is_answer else {"value": 0}))["value"]

    with running(turn) as bot:
        bot.submit("work", False).result()
        assert bot.submit("work", True).result() == RECEIPTS
    assert bank.paid == PEOPLE


def test_a_refused_payment_keeps_its_place_in_the_turn_after_an_interrupt(bank):
    @effect(refusals=ValueError)
    async def pay(person):
        return bank.paid.append(PEOPLE[PEOPLE.index(person)])

    async def node(_):
        with pytest.raises(ValueError, match="not in list"):
            await pay("nobody")
        await pay("bob")
        return interrupt("Is that all?")

    graph = durable(chain(node))

    async def turn(answer):
        return (await graph.ainvoke(Command(resume=answer) if answer else {"value": 0}))["value"]

    with running(turn) as bot:
        bot.submit("work", "").result()
        assert bot.submit("work", "yes").result() == "yes"
    assert bank.paid == ["bob"]


@each_way
@pytest.mark.parametrize("crash_at", [None, "after effect pay#3"])
def test_a_retry_policy_repeats_no_effect(bank, way, crash_at):
    """The other branches of the failed try live on beside the second."""

    async def serve(person):
        receipt = await bank.pay(person)
        bank.fail_once()
        return receipt

    assert result_of(in_node(lambda _: bank.serve_all(way(serve)), retry_policy=RETRY), crash_at) == RECEIPTS
    assert sorted(bank.paid) == PEOPLE


def test_a_retry_policy_resumes_a_sub_agent_that_is_its_node(bank):
    builder = StateGraph(State).add_node("clerk", chain(bank.pay, stumbling(bank)), retry_policy=RETRY)
    assert result_of(calling(durable(builder.add_edge(START, "clerk").compile()))) == "paid Pay."
    assert len(bank.paid) == 1


def test_with_retry_resumes_a_sub_agent(bank):
    clerk = chain(bank.pay, stumbling(bank)).with_retry()
    assert result_of(in_node(calling(clerk))) == "paid Pay."
    assert len(bank.paid) == 1


@pytest.mark.parametrize("way", ["task", "subgraph"])
def test_a_retry_policy_starts_work_anew_that_has_not_acted(bank, way):
    async def draft(_):
        return bank.other_word()

    async def node(value):
        text = await WAYS[way](draft)(value)
        bank.fail_once()
        return await bank.pay(text)

    assert result_of(in_node(node, retry_policy=RETRY), "after effect pay") == "paid word1"
    assert bank.paid == ["word1"]


def test_a_retry_policy_of_a_sync_graph_repeats_no_effect(bank):
    def clerk(state):
        return {"value": bank.pay_sync(state["value"])}

    inner = StateGraph(State).add_node(clerk).add_edge(START, "clerk").compile()

    def node(state):
        receipts = [inner.invoke({"value": "ann"})["value"], task(bank.pay_sync)("bob").result(), bank.pay_sync("cy")]
        bank.fail_once()
        return {"value": receipts}

    graph = durable(StateGraph(State).add_node(node, retry_policy=RETRY).add_edge(START, "node").compile())
    agent = new_agent("shop")
    agent.task("work")(lambda ctx, _: graph.invoke({"value": 0})["value"])
    with Harness(agent) as bot:
        assert bot.submit("work").result() == RECEIPTS
    assert bank.paid == PEOPLE


@pytest.mark.parametrize("way", ["task", "subgraph"])
def test_work_whose_input_may_differ_is_resumed_by_order(bank, way):
    async def serve(text):
        return await bank.pay(text.split()[0])

    async def node(_):
        with current_context().may_differ():
            return [await WAYS[way](serve)(f"{person} {bank.other_word()}") for person in PEOPLE]

    assert result_of(in_node(node), "after effect pay#2") == RECEIPTS
    assert bank.paid == PEOPLE


def test_parallel_tools_resume_their_own_sub_agents(bank):
    clerk = calling(chain(bank.pay, stumbling(bank)))

    @tool
    async def delegate(person: str) -> str:
        """Hand a person to the clerk."""
        await bank.look_up(person)
        return await clerk(person)

    async def supervisor(state):
        calls = [{"id": one, "name": "delegate", "args": {"person": one}} for one in PEOPLE]
        return {"messages": [AIMessage("", tool_calls=calls)]}

    builder = StateGraph(MessagesState).add_sequence([supervisor, ("tools", ToolNode([delegate]))])
    graph = durable(builder.add_edge(START, "supervisor").compile(), reads=["delegate"])

    async def work(text):
        return [one.text for one in (await graph.ainvoke({"messages": [("user", text)]}))["messages"][-3:]]

    assert result_of(work) == RECEIPTS
    assert sorted(bank.paid) == PEOPLE


@pytest.mark.parametrize("policy", [None, RETRY], ids=["task", "policy"])
def test_a_node_that_gives_a_tool_call_a_new_id_stops(bank, policy):
    tools = ToolNode([tool("pay", description="Pay.")(bank.pay)])

    async def node(_):
        await tools.ainvoke([AIMessage("", tool_calls=[{"id": uuid4().hex, "name": "pay", "args": {"person": "ann"}}])])
        bank.fail_once()

    with running(in_node(node, retry_policy=policy)) as bot:
        assert_stopped(bot.submit("work"), "tool call.*ToolNode")
    assert bank.paid == ["ann"]


@pytest.mark.parametrize("policy", [None, RETRY], ids=["task", "policy"])
def test_a_tool_call_that_was_refused_may_get_a_new_id(bank, policy):
    @tool(description="Pay.")
    @effect(refusals=ConnectionError)
    async def pay() -> None:
        bank.fail_once()
        bank.paid.append("ann")

    async def node(_):
        await ToolNode([pay]).ainvoke([AIMessage("", tool_calls=[{"id": uuid4().hex, "name": "pay", "args": {}}])])

    result_of(in_node(node, retry_policy=policy))
    assert bank.paid == ["ann"]


@pytest.mark.parametrize("is_recorded", [False, True])
def test_a_fresh_thread_never_starts_over_after_it_has_acted(bank, is_recorded):
    serve = calling(durable(chain(bank.pay, stumbling(bank))))

    async def work(_):
        thread = await current_context().uuid() if is_recorded else uuid4()
        return await serve("ann", {"configurable": {"thread_id": str(thread)}})

    with running(work) as bot:
        turn = bot.submit("work")
        if is_recorded:
            assert turn.result() == "paid ann"
        else:
            assert_stopped(turn, "ctx.uuid")
    assert bank.paid == ["ann"]


@each_way
def test_equal_calls_between_interrupts_keep_their_order(bank, way):
    @effect
    async def draw(_):
        return bank.other_word()

    async def node(_):
        return [(await way(draw)("a ticket"), interrupt(person))[0] for person in PEOPLE]

    graph = durable(chain(node))

    async def turn(is_answer):
        return (await graph.ainvoke(Command(resume=True) if is_answer else {"value": 0}))["value"]

    with running(turn) as bot:
        results = [bot.submit("work", number).result() for number in range(4)]
    assert results[-1] == ["word0", "word1", "word2"]


def test_a_fallback_does_not_resume_the_sub_agent_that_has_failed(bank):
    async def node(value):
        try:
            return await calling(chain(lambda _: bank.pay("ann"), stumbling(bank)))(value)
        except ConnectionError:
            return await calling(chain(lambda _: bank.pay("bob")))(value)

    assert result_of(in_node(node)) == "paid bob"


@pytest.mark.parametrize("way", ["task", "subgraph"])
def test_a_retry_policy_gives_nobody_the_work_of_another(bank, way):
    async def node(_):
        for person in PEOPLE[len(bank.paid) :]:
            await WAYS[way](bank.pay)(person)
            bank.fail_once()

    with running(in_node(node, retry_policy=RETRY)) as bot:
        assert_stopped(bot.submit("work"), "an earlier node")


def test_a_retry_policy_does_not_wait_for_a_stream_that_was_left(bank):
    streams = []

    async def node(_):
        streams.append(chain(asyncio.sleep).astream({"value": 0}))
        await anext(streams[-1])
        bank.fail_once()
        for stream in streams:
            await stream.aclose()
        return current_context().attempt

    assert result_of(in_node(node, retry_policy=RETRY)) == 1


def test_an_operators_retry_that_goes_on_with_other_threads_stops(bank):
    agent = new_agent("shop")

    @agent.task("work", conversation=lambda _: "desk", retries=0)
    async def work(ctx, _):
        for person in PEOPLE[len(bank.paid) :]:
            await in_node(bank.pay)(person, {"configurable": {"thread_id": person}})
            bank.fail_once()

    with Harness(agent) as bot:
        task = bot.submit("work")
        task.retry()
        assert_stopped(task, "would start over")
    assert bank.paid == ["ann"]


def test_a_loop_over_ids_never_gives_one_the_thread_of_another(bank):
    pending = [str(uuid4()), str(uuid4())]
    serve = in_node(bank.pay)
    agent = new_agent("shop")

    @agent.task("work", conversation=lambda _: "desk")
    async def work(ctx, _):
        for customer in pending.copy():
            await serve("the customer", {"configurable": {"thread_id": customer}})
            pending.remove(customer)
            bank.fail_once()

    with Harness(agent, timeout=5) as bot:
        assert_stopped(bot.submit("work"), "would start over")


def test_parallel_runs_take_one_thread_in_their_recorded_order(bank):
    assert result_of(lambda _: bank.serve_all(in_node(bank.pay)), "after effect pay#2") == RECEIPTS
    assert bank.paid == PEOPLE


def test_parallel_runs_stop_if_a_lock_gives_them_one_thread_in_another_order(bank):
    async def work(_):
        lock = asyncio.Lock()

        async def serve(person):
            async with lock:
                return await in_node(bank.pay)(person)

        return await bank.serve_all(serve)

    with running(work) as bot:
        bot.crash(at="after effect pay#2")
        assert_stopped(bot.submit("work"), "give each a thread_id")
    assert bank.paid == PEOPLE[:2]


def test_a_payment_may_pass_one_that_waits_for_its_semaphore(bank):
    async def node(_):
        places = asyncio.Semaphore(1)

        async def serve(person):
            async with places:
                return await bank.pay(person)

        return await bank.serve_all(serve)

    assert result_of(in_node(node), "after effect pay#2") == RECEIPTS
    assert bank.paid == PEOPLE


@pytest.mark.parametrize("setting", ["chat", "chat of 0.7.0", "conversation", "model that has read the calls"])
def test_an_operators_retry_does_not_pay_twice(bank, setting, monkeypatch):
    if setting == "chat of 0.7.0":
        pack = Record.pack
        monkeypatch.setattr(Record, "pack", lambda record: setattr(record, "debt", None) or pack(record))
    has_read = setting == "model that has read the calls"

    async def model(state):
        pays = state["messages"][-1].text == "Pay." and not (has_read and bank.paid)
        calls = [{"id": uuid4().hex, "name": "pay", "args": {"person": "ann"}}]
        return {"messages": [AIMessage("", tool_calls=calls if pays else [])]}

    async def answer(state):
        bank.fail_once()

    tools = ToolNode([tool("pay", description="Pay.")(bank.pay)])
    graph = durable(StateGraph(MessagesState).add_sequence([model, tools, answer]).add_edge(START, "model").compile())
    agent = new_agent("shop")
    if setting != "conversation":
        agent.chat("reply")

    @agent.task("reply", conversation=lambda message: "ada", retries=0)
    async def reply(ctx, message):
        await graph.ainvoke({"messages": [("user", message["text"])]})

    with Harness(agent) as bot:
        turn = bot.submit("reply", {"text": "Pay."})
        bot.submit("reply", {"text": "Hello?"}).result()
        turn.retry()
        with pytest.raises(TaskFailed, match="has gone on"):
            turn.result()
    assert bank.paid == ["ann"]
