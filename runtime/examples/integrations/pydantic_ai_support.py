"""A PydanticAI support agent that survives the death of its replica in mid-turn, and asks before it refunds.

actonce install pydantic-ai
pip install 'pydantic-ai-slim[openai]'
export OPENAI_API_KEY=...    # and OPENAI_BASE_URL and MODEL, for any other OpenAI-compatible server
actonce run pydantic_ai_support.py:agent --name a --new
actonce submit chat '{"chat": "ada", "text": "Order 7 came broken. Please refund it."}' --key 1
actonce stream chat/1        # shows the tool calls, and the name of the signal that approves the refund
actonce signal chat/1 SIGNAL true
"""

import os

from pydantic_ai import Agent, Tool

import actonce
from actonce.integrations.pydantic_ai import ActonceDurability, effect

ORDERS = {7: "a teapot for 40 euros", 8: "green tea for 6 euros"}


def find_order(number: int) -> str:
    """Look up an order."""
    return ORDERS.get(number, "There is no such order.")


@effect
def refund(number: int) -> str:
    """Pay an order back."""
    print(f"refunding order {number} under the key {actonce.idempotency_key()}")
    return "refunded"


assistant = Agent(
    f"openai-chat:{os.environ.get('MODEL', 'gpt-6.1-terra')}",
    instructions="You work for a tea shop. Look an order up before you refund it.",
    tools=[find_order, Tool(refund, requires_approval=True)],
    defer_model_check=True,
    capabilities=[ActonceDurability(reads=["find_order"], history=True, stream=True, quota="llm", approvals="2d")],
)

agent = actonce.Agent("support")
agent.quota("llm", 60, "1m", tokens=90_000)


@agent.task("chat", conversation=lambda message: message["chat"], timeout="5m")
async def chat(ctx: actonce.Context, message: dict[str, str]) -> str:
    """One turn. The earlier ones are in `ctx.conversation`."""
    result = await assistant.run(message["text"])
    return str(result.output)
