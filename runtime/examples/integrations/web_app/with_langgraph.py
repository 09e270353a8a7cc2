"""An `app/bot.py` for the project of `actonce init --web`, which runs your graph. It needs the extra `langgraph`.

The graph may also come from LangChain's `create_agent`, or from Deep Agents. If an async function builds it, write
`graph = asyncio.run(build_graph())`.

Each `interrupt` becomes a card with Approve and Decline, and returns True or False. Change each node that expects
another answer, such as `{"action": "reject"}` or "no", because a test for "no" would take Decline for a yes.
"""

from typing import Any

from actonce import Agent, Context
from actonce.integrations.langgraph import durable
from app.limit import QUOTA, declare_limit
from app.mine import graph  # your compiled graph

agent = Agent("assistant")
agent.chat("reply", manage=True, interrupt_approvals=True)
declare_limit(agent)
READS = ["find_order"]  # your tools that are safe to repeat; each other tool needs @effect
assistant = durable(graph, reads=READS, stream=True, approve=True, quota=QUOTA)


@agent.task("reply", conversation=lambda m: m["chat"], retry_for="2h", on_changed="adapt")
async def reply(ctx: Context, message: dict[str, Any]) -> Any:
    state = await assistant.ainvoke({"messages": [("user", message["text"])]})
    return state["messages"][-1].text
