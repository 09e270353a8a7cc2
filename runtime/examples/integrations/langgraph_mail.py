"""A LangGraph agent with a tool that needs an approval. It needs the extra `langgraph`, and `langchain-openai`.

    export OPENAI_API_KEY=...    # OPENAI_BASE_URL and MODEL select any OpenAI-compatible server
    actonce run langgraph_mail.py:agent --name a --new
    actonce submit chat '{"chat": "ada", "text": "Mail bob@example.org that I am late"}' --wait 60
    actonce submit chat '{"chat": "ada", "text": "yes"}' --wait 60

Start more replicas with `--join`, and kill any of them at any time. The mail goes to the file outbox.txt.
"""

import os

from langchain_core.messages import HumanMessage
from langchain_core.tools import tool
from langchain_openai import ChatOpenAI
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.prebuilt import ToolNode, tools_condition
from langgraph.types import Command, interrupt

from actonce import Agent, Context
from actonce.integrations.langgraph import durable, effect


@tool
@effect
def send_mail(to: str, text: str) -> str:
    """Send an e-mail."""
    answer = interrupt(f"Send {text!r} to {to}? (yes or no)")
    if answer.strip().lower() != "yes":
        return "the user said no"
    with open("outbox.txt", "a") as outbox:
        print(f"To {to}: {text}", file=outbox)
    return "sent"


model = ChatOpenAI(model=os.environ.get("MODEL", "gpt-4o-mini")).bind_tools([send_mail])


async def call_model(state: MessagesState) -> dict[str, object]:
    return {"messages": [await model.ainvoke(state["messages"])]}


builder = StateGraph(MessagesState)
builder.add_node("model", call_model)
builder.add_node("tools", ToolNode([send_mail]))
builder.add_edge(START, "model")
builder.add_conditional_edges("model", tools_condition)
builder.add_edge("tools", "model")
graph = durable(builder.compile(), quota="llm")

agent = Agent("langgraph")
agent.quota("llm", 500, "1m", tokens=200_000)


@agent.task("chat", conversation=lambda message: message["chat"])
async def chat(ctx: Context, message: dict[str, str]) -> str:
    """The message answers the first open question, if there is one."""
    questions = (await graph.aget_state({})).interrupts
    if questions:
        await graph.ainvoke(Command(resume={questions[0].id: message["text"]}))
    else:
        await graph.ainvoke({"messages": [HumanMessage(message["text"])]})
    state = await graph.aget_state({})
    return str(state.interrupts[0].value if state.interrupts else state.values["messages"][-1].text)
