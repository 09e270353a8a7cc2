"""An `app/bot.py` for the project of `actonce init --web`, which runs your agent. It needs the extra `openai-agents`.

A tool with `needs_approval` gets a card with Approve and Decline. Replace every other `Runner.run` of your app with
`run` too, except in tools and guardrails. If your app continues with `result.last_agent`, or its tools change the run's
`context`, keep both across turns, as docs/howto/openai-agents.md shows.
"""

from typing import Any

from agents import InputGuardrailTripwireTriggered

from actonce import Agent, Context
from actonce.integrations.openai_agents import ConversationSession, run
from app.limit import QUOTA, declare_limit
from app.mine import assistant  # your agents.Agent

agent = Agent("assistant")
agent.chat("reply", manage=True, interrupt_approvals=True)
declare_limit(agent)
READS = ["find_order"]  # your tools that are safe to repeat; each other tool needs @effect


@agent.task("reply", conversation=lambda m: m["chat"], retry_for="2h", on_changed="adapt")
async def reply(ctx: Context, message: dict[str, Any]) -> Any:
    session = ConversationSession()
    earlier = await session.get_items()
    try:
        result = await run(assistant, message["text"], reads=READS, session=session, stream=True, quota=QUOTA)
    except InputGuardrailTripwireTriggered:  # Otherwise the turn would fail, and the user would get no reason.
        # Remove the refused message, or the guardrail and the model would read it in later turns.
        for item in reversed((await session.get_items())[len(earlier) :]):
            await session.pop_item()
            if item.get("role") == "user":  # The items before it are the tool calls of a cancelled turn.
                break
        return "I cannot help with that."
    return result.final_output
