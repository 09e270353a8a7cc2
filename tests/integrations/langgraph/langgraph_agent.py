"""A LangGraph agent with the real OpenAI client, as `test_processes.py` runs it."""

import base64
import hashlib

from langchain_core.tools import tool
from langchain_openai import ChatOpenAI
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.prebuilt import ToolNode, tools_condition
from langgraph.types import Command, interrupt
from tests.integrations.model_server import report

import actonce
from actonce.integrations.langgraph import durable, effect

REPORT = base64.b64encode(hashlib.shake_128(b"report").digest(225_000)).decode()
IMAGE = "data:image/png;base64," + base64.b64encode(hashlib.shake_128(b"image").digest(100_000)).decode()


@tool
def read_report():
    """Returns 300 KB."""
    report("read_report")
    return REPORT


@tool
def draw():
    """Returns an image."""
    report("draw")
    return [{"type": "image_url", "image_url": {"url": IMAGE}}]


@tool
@effect
def send_mail(to: str):
    """Sends a mail."""
    report("send_mail", actonce.idempotency_key())
    return f"sent to {to}"


@tool
@effect
def pay(cents: int):
    """Pays after an approval."""
    if not interrupt(f"Pay {cents}?"):
        return "refused"
    report("pay")
    return "paid"


TOOLS = [read_report, draw, send_mail, pay]
model = ChatOpenAI(model="scripted", stream_usage=True).bind_tools(TOOLS)


def build(node):
    builder = StateGraph(MessagesState)
    builder.add_node("model", node)
    builder.add_node("tools", ToolNode(TOOLS))
    builder.add_edge(START, "model")
    builder.add_conditional_edges("model", tools_condition)
    builder.add_edge("tools", "model")
    return durable(builder.compile(), reads=["read_report", "draw"], quota="llm")


async def ask(state):
    return {"messages": [await model.ainvoke(state["messages"])]}


graph = build(ask)
sync_graph = build(lambda state: {"messages": [model.invoke(state["messages"])]})

agent = actonce.Agent("graph")
agent.quota("llm", 100_000, "1m")


def chat_of(message):
    return message["chat"]


def summary(state):
    """The type of each message, with its content or the size of that."""
    return [
        [one.type, one.content if len(str(one.content)) < 300 else len(str(one.content))] for one in state["messages"]
    ]


def graph_input(message):
    return Command(resume=message["answer"]) if "answer" in message else {"messages": [("user", message["text"])]}


@agent.task("chat", conversation=chat_of, retries=0)
async def chat(ctx, message):
    state = await graph.ainvoke(graph_input(message))
    await ctx.step("boundary", report, "before reply")
    await ctx.effect("reply", report, "reply", state["messages"][-1].content)
    return {"messages": summary(state), "asks": [one.value for one in state.get("__interrupt__", ())]}


@agent.task("sync-chat", conversation=chat_of, retries=0)
def sync_chat(ctx, message):
    state = sync_graph.invoke(graph_input(message))
    ctx.step("boundary", report, "before reply")
    ctx.effect("reply", report, "reply", state["messages"][-1].content)
    return {"messages": summary(state), "asks": [one.value for one in state.get("__interrupt__", ())]}


@agent.task("tokens", conversation=chat_of, retries=0)
async def tokens(ctx, message):
    chunks = graph.astream(graph_input(message), stream_mode="messages")
    text = "".join([chunk.text async for chunk, metadata in chunks if metadata["langgraph_node"] == "model"])
    await ctx.step("boundary", report, "before reply")
    return text
