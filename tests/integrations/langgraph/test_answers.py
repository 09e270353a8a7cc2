"""An answer counts for the value that was shown, and `approve=` covers breakpoints and any value."""

import itertools
import json
import threading
import time
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from types import SimpleNamespace

import pytest
from tests.agents import new_agent

pytest.importorskip("langgraph")

from langchain_core.messages import AIMessage
from langchain_core.runnables import RunnableLambda
from langchain_core.tools import tool
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.func import task
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.prebuilt import ToolNode
from langgraph.types import Command, RetryPolicy, Send, interrupt
from pydantic import BaseModel

from actonce import TaskFailed
from actonce.integrations.langgraph import checkpointer, durable, effect, shown
from actonce.integrations.langgraph.shown import is_as_shown

pytestmark = pytest.mark.slow


def graph_of(node, retry_policy=None, **options):
    builder = StateGraph(MessagesState).add_node("node", node, retry_policy=retry_policy)
    return builder.add_edge(START, "node").compile(**options)


def calls(*amounts):
    return AIMessage("", tool_calls=[{"name": "pay", "args": {"euros": one}, "id": str(one)} for one in amounts])


@dataclass
class Offer:
    euros: int
    until: datetime


class Shop:
    """Runs a graph with an approver that waits, or with a turn for each answer. Every answer follows a crash."""

    def __init__(self, run_agent):
        self.run_agent = run_agent
        self.euros = 40
        self.paid = []
        self.asked = {}

        @effect
        def pay(euros: int):
            """Pays."""
            self.paid.append(euros)
            return f"paid {euros}"

        self.pay = pay

    def refund(self, state=None):
        euros = self.euros
        if interrupt(euros):
            self.pay(euros)

    def start(self, graph, *, waits=True, first="hi", **options):
        graph = durable(graph, reads=["pay"])
        agent = new_agent("shop")
        self.waits = waits
        self.values = [{"messages": [first]}]

        @agent.task("chat", retries=0)
        def chat(ctx, index):
            def approve(request):
                self.asked[request.signal] = (request.tool, json.loads(request.arguments))
                return self.values[ctx.wait_for(request.signal)]

            state = graph.invoke(self.values[index], approve=approve if waits else None, **options)
            for one in state.get("__interrupt__", ()):
                self.asked[index] = ("", one.value)
            return [message.text for message in state["messages"]]

        self.bot = self.run_agent(agent)
        self.task = self.bot.submit("chat", 0, conversation="ada")

    def answer(self, value, **command):
        self.bot.crash()
        self.values.append(value if self.waits else Command(resume=value, **command))
        if self.waits:
            self.task.signal(list(self.asked)[-1], len(self.values) - 1)
        else:
            self.task = self.bot.submit("chat", len(self.values) - 1, conversation="ada")

    @property
    def shown(self):
        return [arguments for _, arguments in self.asked.values()]


@pytest.fixture
def shop(run_agent):
    return Shop(run_agent)


def in_a_tool(function):
    return ToolNode([tool("pay", description="Pays.")(lambda euros: function())])


PLACES = {
    "node": lambda function: function,
    "subgraph": graph_of,
    "lasting subgraph": lambda function: graph_of(function, checkpointer=True),
    "task": lambda function: lambda state: task(lambda: function(), name="inner")().result(),
    "tool": in_a_tool,
}


@pytest.mark.parametrize("waits", [True, False])
@pytest.mark.parametrize("place", PLACES)
def test_a_changed_value_is_asked_again(shop, place, waits):
    shop.start(graph_of(PLACES[place](shop.refund)), waits=waits, first=calls(1))
    shop.euros = 400
    shop.answer(True)
    assert (shop.shown, shop.paid) == ([40, 400], [])
    shop.answer(True)
    shop.task.result()
    assert (shop.shown, shop.paid) == ([40, 400], [400])


def test_a_subgraph_without_checkpoints_takes_answers_only_from_later_turns(shop):
    graph = graph_of(graph_of(shop.refund, checkpointer=False))
    shop.start(graph)
    with pytest.raises(TaskFailed, match="without checkpointer=False"):
        shop.task.result()
    shop.start(graph, waits=False)
    shop.euros = 400
    shop.answer(True)
    shop.answer(True)
    assert (shop.shown, shop.paid) == ([40, 400], [400])


def test_a_value_that_always_changes_fails_the_turn(shop):
    prices = itertools.count()
    shop.start(graph_of(lambda state: shop.pay(interrupt(next(prices)))))
    for _ in range(3):
        shop.answer(True)
    with pytest.raises(TaskFailed, match="compute it in a @task"):
        shop.task.result()
    assert (shop.shown, shop.paid) == ([0, 1, 2], [])


def test_the_first_of_two_answers_is_checked_again(shop):
    def refund(state):
        euros = shop.euros
        if interrupt(euros) and interrupt("sure?"):
            shop.pay(euros)

    shop.start(graph_of(refund))
    shop.answer(True)
    shop.euros = 400
    for _ in range(3):
        assert not shop.paid
        shop.answer(True)
    assert (shop.shown, shop.paid) == ([40, "sure?", 400, "sure?"], [400])


def test_a_value_that_changes_after_its_effect_stops_the_turn(shop):
    def refund(state):
        for euros in [one for one in (1, 2) if one not in shop.paid]:
            if interrupt(euros):
                shop.pay(euros)

    shop.start(graph_of(refund))
    shop.answer(True)
    shop.answer(False)
    with pytest.raises(TaskFailed, match="has acted on an answer"):
        shop.task.result()
    assert shop.paid == [1]


@pytest.mark.parametrize("waits", [True, False])
def test_a_retried_node_keeps_its_answer(shop, waits):
    failures = [ConnectionError()]

    def refund(state):
        shop.refund()
        if failures:
            raise failures.pop()

    shop.start(graph_of(refund, RetryPolicy(initial_interval=0, jitter=False)), waits=waits)
    shop.answer(True)
    assert (shop.task.result(), shop.shown, shop.paid) == (["hi"], [40], [40])


def test_an_answer_may_edit_what_it_was_shown(shop):
    shop.start(graph_of(lambda state: {"messages": [interrupt(state["messages"][-1].text)]}), waits=False)
    shop.answer("sent", update={"messages": ["hello there"]})
    assert shop.task.result() == ["hi", "hello there", "sent"]


def test_parallel_tools_get_their_own_answers_from_later_turns(shop):
    @tool
    def pay(euros: int):
        """The second call is the quicker one."""
        threading.Event().wait(0.05 if euros == 1 else 0)
        return interrupt(euros)

    shop.start(graph_of(ToolNode([pay])), waits=False, first=calls(1, 2))
    for _ in range(2):
        shop.answer(f"for {shop.shown[-1]}")
    assert shop.task.result() == ["", "for 1", "for 2"]


@pytest.mark.parametrize("step", [1, 2])
def test_the_answer_of_an_earlier_turn_is_not_used_again(shop, step):
    pay = task(lambda euros: interrupt(euros) and shop.pay(euros), name="pay")

    def node(state):
        for euros in (4, 40, 400):
            pay(euros).result()

    shop.start(graph_of(node), waits=False)
    shop.answer(True)
    shop.bot.crash(at=f"after step#{step}")
    shop.answer(False)
    assert (shop.shown, shop.paid) == ([4, 40, 400], [4])


@pytest.mark.parametrize(("edit", "paid"), [("seen", []), ("400", ["400"])])
def test_an_update_of_the_state_explains_only_its_own_values(shop, run_agent, edit, paid):
    graph = durable(graph_of(shop.refund))
    turns = [
        lambda: graph.invoke({"messages": []}),
        lambda: graph.update_state(None, {"messages": [edit]}),
        lambda: graph.invoke(Command(resume=True)),
    ]
    agent = new_agent("shop")
    agent.task("chat", retries=0)(lambda ctx, index: bool(turns[index]()))
    bot = run_agent(agent)
    for index in range(3):
        bot.submit("chat", index, conversation="ada").result()
        shop.euros = "400"
    assert shop.paid == paid


def test_a_plain_graph_is_not_checked():
    prices = itertools.count()
    graph = graph_of(lambda state: {"messages": [interrupt(value=next(prices))]}, checkpointer=InMemorySaver())
    durable(graph)
    config = {"configurable": {"thread_id": "ada"}}
    graph.invoke({"messages": []}, config)
    assert graph.invoke(Command(resume="yes"), config)["messages"][0].text == "yes"


def test_only_the_clock_and_the_answers_edits_may_differ():
    now = datetime.now(UTC)
    day = timedelta(days=1)
    same = [
        ({"a": {1, 9}, "b": Decimal(4)}, {"b": Decimal(4), "a": {9, 1}}),
        (AIMessage("draft", id="1"), AIMessage("draft", id="2")),
        ([now, f"at {datetime.now()}", time.time()], [now - day, f"at {datetime.now() - day}", time.time() - 9000]),
        ({"euros": 7}, {"euros": 40}),
    ]
    different = [
        (now + 2 * day, now + day),
        (["ada", "bo"], ["bo", "ada"]),
        ("do pay", "do not pay"),
        (Decimal(400), Decimal(40)),
        ("pay 7 to eve", "pay 40 to bo"),
        ("pay 7 to bo from ada", "pay 40 to ada from bo"),
        (400, 40),
    ]
    assert [pair for pair in same + different if is_as_shown(*pair, edits=[7, "never 400"])] == same


@pytest.mark.parametrize("waits", [True, False])
@pytest.mark.parametrize("has_time_of_question", [True, False])
@pytest.mark.parametrize(("moved_h", "questions"), [(5, 1), (29, 2)])
def test_a_deadline_may_move_with_the_clock(shop, monkeypatch, waits, has_time_of_question, moved_h, questions):
    deadline = datetime.now(UTC) + timedelta(days=1)

    def refund(state):
        if interrupt([f"until {deadline}", Offer(40, deadline), int(deadline.timestamp())]):
            shop.pay(40)

    with monkeypatch.context() as earlier_release:
        if not has_time_of_question:
            earlier_release.setattr(checkpointer, "time", SimpleNamespace(time=lambda: 0))
        shop.start(graph_of(refund), waits=waits)
        shop.bot.skip(1)
    monkeypatch.setattr(shown, "time", SimpleNamespace(time=lambda: time.time() + 5 * 3600))
    deadline += timedelta(hours=moved_h)
    shop.answer(True)
    shop.bot.skip(1)
    assert (len(shop.asked), shop.paid) == (questions, [40] if questions == 1 else [])


@pytest.mark.parametrize(
    ("answer", "got"), [(Command(resume={"n": 7}), "{'n': 7}"), ("no", "False"), ({1: 2}, "False")]
)
def test_only_a_command_resumes_with_a_value(shop, answer, got):
    shop.start(graph_of(lambda state: {"messages": [repr(interrupt("how much?"))]}))
    shop.answer(answer)
    assert shop.task.result() == ["hi", got]


# Breakpoints


def assistant(tools, *, sends=False, **options):
    def route(state):
        return [Send("tools", [call]) for call in state["messages"][-1].tool_calls] if sends else "tools"

    builder = StateGraph(MessagesState).add_node("model", lambda state: {"messages": [calls(1, 2)]})
    builder.add_node("tools", tools).add_node("end", lambda state: {"messages": [("ai", "done")]})
    builder.add_edge(START, "model").add_conditional_edges("model", route).add_edge("tools", "end")
    return builder.compile(**(options or {"interrupt_before": ["tools"]}))


GUARDED = {
    "before": assistant,
    "after": lambda tools: assistant(tools, interrupt_after=["model"]),
    "sends": lambda tools: assistant(tools, sends=True),
    "fallback": lambda tools: assistant(tools.with_fallbacks([RunnableLambda(print)])),
    "subgraph": lambda tools: graph_of(assistant(tools)),
}


@pytest.mark.parametrize("form", GUARDED)
def test_a_breakpoint_asks_about_each_tool_call(shop, form):
    shop.start(GUARDED[form](ToolNode([shop.pay])))
    shop.bot.crash(at="after effect")
    shop.answer("Too much.")
    shop.answer(True)
    assert list(shop.asked.values()) == [("pay", {"euros": 1}), ("pay", {"euros": 2})]
    assert shop.task.result() == ["hi", "", "The user denied this call. Too much.", "paid 2", "done"]
    assert shop.paid == [2]


def test_a_breakpoint_inside_a_tool_is_refused(shop):
    inner = assistant(ToolNode([shop.pay]))
    shop.start(graph_of(in_a_tool(lambda: inner.invoke({"messages": []}))), first=calls(1))
    with pytest.raises(TaskFailed, match="approve= cannot show"):
        shop.task.result()


def test_a_denied_node_ends_the_run_and_leaves_no_open_call(shop):
    shop.start(assistant(lambda state: {"messages": [shop.pay(3)]}))
    assert shop.shown == [[{"name": "pay", "args": {"euros": euros}} for euros in (1, 2)]]
    shop.bot.crash(at="before return")
    shop.answer(False)
    denied = ["hi", "", "The user denied this call.", "The user denied this call."]
    assert (shop.task.result(), shop.paid) == (denied, [])
    shop.task = shop.bot.submit("chat", 0, conversation="ada")
    shop.answer(True)
    assert shop.task.result() == [*denied, "hi", "", "paid 3", "done"]


@pytest.mark.parametrize(("answer", "result"), [(True, ["hi", "ran"]), (False, ["hi"])])
def test_a_breakpoint_of_the_call_asks_about_its_node(shop, answer, result):
    shop.start(graph_of(lambda state: {"messages": ["ran"]}), interrupt_before=["node"])
    shop.answer(answer)
    assert (list(shop.asked.values()), shop.task.result()) == ([("node", {})], result)


class Decision(BaseModel):
    euros: int


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize(
    ("answer", "paid"),
    [({"euros": 7}, [7]), (Decision(euros=7), [7]), (Command(resume={"euros": 7}), [7]), (False, []), ("no", [])],
)
def test_a_typed_interrupt_gets_its_value_or_ends_the_run(shop, place, answer, paid):
    def refund(state=None):
        shop.pay(interrupt("How much?", response_schema=Decision).euros)

    shop.start(graph_of(PLACES[place](refund)), first=calls(40))
    shop.answer(answer)
    texts = shop.task.result()
    assert shop.paid == paid
    assert answer != "no" or texts[-1].endswith("no")


def test_a_plain_yes_to_a_typed_interrupt_names_the_cure(shop):
    shop.start(graph_of(lambda state: interrupt("How much?", response_schema=Decision)))
    shop.answer(True)
    with pytest.raises(TaskFailed, match="True does not fit the response_schema"):
        shop.task.result()


@pytest.mark.parametrize("schema", [bool, Decision.model_json_schema()])
def test_a_schema_that_does_not_refuse_a_denial_gets_it(shop, schema):
    shop.start(graph_of(lambda state: {"messages": [repr(interrupt("Pay?", response_schema=schema))]}))
    shop.answer("no")
    assert shop.task.result()[-1] == "False"
