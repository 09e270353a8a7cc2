"""Gives one answer to several short messages that a user writes in a row.

    actonce dev message_bursts.py:agent
    actonce submit answer '{"chat": "ada", "text": "a lamp"}' --wait 10 &    # in a second terminal
    actonce submit answer '{"chat": "ada", "text": "in red"}' --wait 10

`ctx.take_messages` takes the queued turns of the conversation. Their handlers do not run, and they get the result of
the turn that took them. In a group chat, also pass `same="sender"`, so that nobody's words count as another's.
"""

from actonce import Agent, Context

agent = Agent("message-bursts")


async def ask_model(messages: list[dict[str, str]]) -> str:
    return " + ".join(message["text"] for message in messages)  # Call your model here.


@agent.task("answer", conversation=lambda message: message["chat"])
async def answer(ctx: Context, message: dict[str, str]) -> str:
    messages = [message, *await ctx.take_messages(quiet="0.5s")]  # Waits until the user has stopped writing.
    draft: str = await ctx.step("model", ask_model, messages)
    while added := await ctx.take_messages():  # The user has written more while the model was working.
        messages += added
        draft = await ctx.step("model", ask_model, messages)
    return draft
