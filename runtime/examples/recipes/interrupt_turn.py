"""Lets the message "stop" cancel the turn that is under way, and finds out what that turn was asked.

    actonce dev interrupt_turn.py:agent
    actonce submit chat '{"chat": "ada", "text": "write an essay"}'    # in a second terminal
    actonce submit chat '{"chat": "ada", "text": "stop"}' --wait 10

A turn that ends before any side effect writes nothing to memory, so its message is in no history. `ctx.failures` gives
the next turn the messages of the turns that did not succeed.
"""

from actonce import Agent, Context

agent = Agent("interrupt-turn")


@agent.task("chat", conversation=lambda message: message["chat"], interrupt=lambda message: message["text"] == "stop")
async def chat(ctx: Context, message: dict[str, str]) -> str:
    if message["text"] == "stop":
        interrupted = [turn for turn in await ctx.failures() if turn.cause == "interrupted"]
        return "Stopped: " + ", ".join(one["text"] for turn in interrupted for one in turn.messages)
    await ctx.sleep("5m")  # A fake for long work.
    return "Done."
