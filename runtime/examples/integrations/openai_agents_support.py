"""A support desk on the OpenAI Agents SDK: a handoff, a refund that needs approval, a history and a stream.

Install the extra with `actonce install openai-agents` and set OPENAI_API_KEY. For another server that has the
Responses API, also set OPENAI_BASE_URL, OPENAI_DEFAULT_MODEL and OPENAI_AGENTS_DISABLE_TRACING=1. Then:

    actonce run openai_agents_support.py:agent --name a --new
    actonce submit chat '{"user": "ada", "text": "Please refund order 7."}' --key m1
    actonce stream chat/m1
    actonce signal chat/m1 SIGNAL true

SIGNAL is in the stream's "approval" event. Kill and restart the replica at any point: the turn goes on where it was.
"""

from dataclasses import dataclass

import agents

import actonce
from actonce.integrations.openai_agents import ConversationSession, effect, run

ORDERS = {7: {"item": "teapot", "euros": 40}, 8: {"item": "kettle", "euros": 65}}


def look_up_order(number: int) -> str:
    """Return what was ordered, and its price."""
    return str(ORDERS.get(number, "There is no such order."))


@effect
def refund(number: int) -> str:
    """Pay an order's price back."""
    with open("refunds.txt", "a") as ledger:  # a payment API would get the key as its Idempotency-Key
        print(number, actonce.idempotency_key(), file=ledger)
    return "Refunded."


billing = agents.Agent(
    name="Billing",
    instructions="You refund orders.",
    tools=[agents.function_tool(refund, needs_approval=True)],
)
front_desk = agents.Agent(
    name="Front desk",
    instructions="You answer questions about orders, and hand refunds to Billing.",
    tools=[agents.function_tool(look_up_order)],
    handoffs=[billing],
)

agent = actonce.Agent("support-desk")
agent.quota("llm", 500, "1m", tokens=200_000)


@dataclass
class Message:
    """What a user wrote."""

    user: str
    text: str


@agent.task("chat", conversation=lambda message: message.user, timeout="10m")
async def chat(ctx: actonce.Context, message: Message) -> str:
    """One turn of a user's conversation."""
    result = await run(
        front_desk, message.text, reads=["look_up_order"], session=ConversationSession(), quota="llm", stream=True
    )
    return str(result.final_output)
