"""A LangGraph chat whose user can edit a message or regenerate an answer.

It needs the extra `langgraph`, and `langchain-openai`.

    export OPENAI_API_KEY=...    # OPENAI_BASE_URL and MODEL select any OpenAI-compatible server
    actonce dev langgraph_editable.py:agent

A thread would keep a message that the user has replaced. So the page sends the messages that it still shows, each with
the id of its turn, and the handler continues from the checkpoint at which the last of those turns ended.
"""

import os
from typing import Any

from langchain_core.messages import HumanMessage
from langchain_openai import ChatOpenAI
from langgraph.graph import START, MessagesState, StateGraph

from actonce import Agent, Context
from actonce.integrations.langgraph import durable

model = ChatOpenAI(model=os.environ.get("MODEL", "gpt-5.4-mini"))


async def call_model(state: MessagesState) -> dict[str, object]:
    return {"messages": [await model.ainvoke(state["messages"])]}


graph = durable(StateGraph(MessagesState).add_node(call_model).add_edge(START, "call_model").compile(), stream=True)
agent = Agent("editable")
agent.chat("reply", history="client", pass_turn_ids=True)


@agent.task("reply", conversation=lambda message: message["chat"])
async def reply(ctx: Context, message: dict[str, Any]) -> str:
    ends = ctx.conversation.map("ends")  # The id of a turn -> its last checkpoint.
    kept = [ends[one["turn"]] for one in message["messages"] if "turn" in one and one["turn"] in ends]
    start = kept[-1] if kept else {"thread_id": ctx.task}  # An edit of the first message begins a new thread.
    state = await graph.ainvoke({"messages": [HumanMessage(message["text"])]}, {"configurable": start})
    end = await graph.aget_state({"configurable": {"thread_id": start["thread_id"]}})
    ends[ctx.task] = end.config.get("configurable")
    return str(state["messages"][-1].text)
