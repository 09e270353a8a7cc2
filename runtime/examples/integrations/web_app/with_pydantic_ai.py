"""An `app/bot.py` for the project of `actonce init --web`, which runs your agent. It needs the extra `pydantic-ai`.

Add the capability where you make your agent:

    from pydantic_ai import Agent

    from actonce.integrations.pydantic_ai import ActonceDurability
    from app.limit import QUOTA

    READS = ["find_order"]  # your tools that are safe to repeat; each other tool needs @effect
    durability = ActonceDurability(reads=READS, history=True, stream=True, approvals=True, quota=QUOTA)
    assistant = Agent("openai-chat:gpt-5.4-mini", capabilities=[durability])

A tool with `requires_approval=True` gets a card with Approve and Decline. Build `deps` in the handler.
"""

from typing import Any

from actonce import Agent, Context
from app.limit import declare_limit
from app.mine import assistant  # your pydantic_ai.Agent

agent = Agent("assistant")
agent.chat("reply", manage=True, interrupt_approvals=True)
declare_limit(agent)


@agent.task("reply", conversation=lambda m: m["chat"], retry_for="2h", on_changed="adapt")
async def reply(ctx: Context, message: dict[str, Any]) -> Any:
    return (await assistant.run(message["text"])).output
