"""The table's agents on LangGraph."""

import operator
from functools import partial
from typing import Annotated, TypedDict

from langchain.agents import create_agent
from langchain.agents.middleware import ToolRetryMiddleware
from langchain_core.language_models import BaseChatModel
from langchain_core.messages import AIMessage
from langchain_core.outputs import ChatGeneration, ChatResult
from langgraph.func import task
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.prebuilt import ToolNode, tools_condition
from langgraph.types import Command, RetryPolicy, Send
from tests.integrations.parallel.programs import READS, TWO, delegating, joined
from tests.integrations.parallel.services import latency, prompt, refund, request_id, think

from actonce.integrations.langgraph import durable, effect

pay = pay_in_tool = effect(refund)
RETRY = RetryPolicy(initial_interval=0.1, jitter=False)


class Answers(TypedDict):
    answers: Annotated[list, operator.add]


class Model(BaseChatModel):
    tool: str
    _llm_type = "fake"

    def bind_tools(self, tools, **_):
        return self

    def _generate(self, *_, **__):
        raise AssertionError("every row is async")

    async def _agenerate(self, messages, *_, **__):
        asked = max(place for place, one in enumerate(messages) if one.type == "human")
        said = await think(messages[asked].text, [one.text for one in messages[asked:] if one.type == "tool"])
        if isinstance(said, str):
            message = AIMessage(said)
        else:
            calls = [{"id": call, "name": self.tool, "args": args} for call, args in said.items()]
            message = AIMessage("", tool_calls=calls)
        return ChatResult(generations=[ChatGeneration(message=message)])


def define(name, tool, **options):
    return create_agent(Model(tool=tool.__name__), [tool], name=name, **options)


async def ask(graph, text, config=None):
    return (await graph.ainvoke({"messages": [("user", prompt(text))]}, config))["messages"][-1].text


def on_new_threads(graph):
    graph = durable(graph, reads=READS)
    return lambda text: ask(graph, text, {"configurable": {"thread_id": request_id(text)}})


def assistant(name, tool, *, is_inner=False):
    return partial(ask, define(name, tool)) if is_inner else on_new_threads(define(name, tool))


def answering(builder):
    graph = durable(builder.compile())

    async def work():
        return ",".join((await graph.ainvoke({"answers": []}))["answers"])

    return work


def gathering_node(serve, **options):
    async def serve_all(state):
        return {"answers": [await joined(map(serve, TWO))]}

    return answering(StateGraph(Answers).add_node(serve_all, **options).add_edge(START, "serve_all"))


def handoff():
    async def triage(state):
        return Command(goto="clerk")

    builder = StateGraph(MessagesState).add_node(triage).add_node("clerk", define("clerk", pay))
    return partial(on_new_threads(builder.add_edge(START, "triage").compile()), "ann bob")


def without_threads():
    delegate = delegating(partial(ask, durable(define("clerk", pay))))
    return lambda: joined(map(delegate, TWO))


def tool_node():
    """Run both sub-agents in one node. `create_agent` gives each tool call its own."""

    async def boss(state):
        return {"messages": [await Model(tool="delegate").ainvoke(state["messages"])]}

    tools = ToolNode([delegating(assistant("clerk", pay, is_inner=True))])
    builder = StateGraph(MessagesState).add_node(boss).add_node(tools)
    builder.add_edge(START, "boss").add_conditional_edges("boss", tools_condition).add_edge("tools", "boss")
    return partial(on_new_threads(builder.compile()), "ann bob")


def send():
    delegate = delegating(assistant("clerk", pay, is_inner=True))

    async def serve(person):
        return {"answers": [await delegate(person)]}

    async def fan_out(state):
        return [Send("serve", person) for person in TWO]

    return answering(StateGraph(Answers).add_node(serve).add_conditional_edges(START, fan_out))


def subgraphs():
    return gathering_node(delegating(assistant("clerk", pay, is_inner=True)))


def tasks():
    @task
    async def pay_one(person):
        return await pay(person)

    async def serve(person):
        await latency(person)
        return await pay_one(person)

    return gathering_node(serve)


def retry():
    builder = StateGraph(MessagesState).add_node("clerk", define("clerk", pay), retry_policy=RETRY)
    return partial(on_new_threads(builder.add_edge(START, "clerk").compile()), "ann stumble")


def retry_of_subgraphs():
    return gathering_node(delegating(assistant("clerk", pay, is_inner=True), "stumble"), retry_policy=RETRY)


def retry_of_tools():
    delegate = delegating(assistant("clerk", pay, is_inner=True), "stumble")
    middleware = ToolRetryMiddleware(initial_delay=0.1, jitter=False, on_failure="error")
    return partial(on_new_threads(define("boss", delegate, middleware=[middleware])), "ann bob")
