"""Runs a LangGraph graph on Actonce: its threads are replicated, and a failover resumes in the middle of a turn.

graph = durable(builder.compile(), quota="llm")

@agent.task("chat", conversation=lambda message: message["chat"])
async def chat(ctx, message):
    state = await graph.ainvoke({"messages": [("user", message["text"])]})
"""

from actonce.integrations.approvals import ApprovalRequest
from actonce.integrations.effects import effect
from actonce.integrations.extras import needs_extra
from actonce.integrations.langgraph.compatibility import check_private_parts

with needs_extra("langgraph"):
    from actonce.integrations.langgraph.checkpointer import Checkpointer
    from actonce.integrations.langgraph.graph import durable
    from actonce.integrations.langgraph.reading import read_history, read_state
    from actonce.integrations.langgraph.store import Store

check_private_parts()

__all__ = ["ApprovalRequest", "Checkpointer", "Store", "durable", "effect", "read_history", "read_state"]
