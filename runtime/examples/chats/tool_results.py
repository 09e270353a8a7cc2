"""Remembers the results of tools in a chat whose client keeps the history.

    actonce dev tool_results.py:agent
    actonce chat    # in a second terminal

A client's history has no tool results, because the user could forge them. So each turn stores its results under its own
task id. With `pass_turn_ids=True`, each earlier answer in the history has that id as "turn". The handler therefore
reads only the results of the turns that the user still sees, and none of a turn that an edit has removed.

A turn that has failed or was cancelled has stored nothing, and its answer also has a "state". Remove both fields before
you give the messages to a model. The histories of OpenAI's and AG-UI's clients have no "turn", and neither does a
reminder of another kind than the chat's.

With this option, a page of Vercel's AI SDK gets 409 for an edit or a regeneration that would remove a turn that has
made a side effect, a child or a schedule. Otherwise the model would not see a purchase, and could make it again.
"""

from typing import Any

from actonce import Agent, Context

agent = Agent("travel")
agent.chat("trips", history="client", pass_turn_ids=True)


async def find_bookings() -> list[str]:
    return ["B-7741"]  # Call your tool here.


@agent.task("trips", conversation=lambda message: message["chat"])
async def trips(ctx: Context, message: dict[str, Any]) -> str:
    earlier = [ctx.conversation.get(one["turn"]) for one in message["messages"] if "turn" in one]
    ctx.conversation[ctx.task] = await ctx.step("bookings", find_bookings)
    return f"Earlier results: {earlier}"
