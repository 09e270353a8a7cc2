"""A digest that empties a queue in memory, so that each message is in exactly one digest.

    actonce dev queue_digest.py:agent
    actonce submit chat '{"user": "ann", "text": "hello"}' --wait 10    # in a second terminal
    actonce submit digest '"ann"'

The digest pops the messages that it has read. A message that arrives meanwhile stays for the next digest, whereas
`clear()` could remove it unread. A replay reads fresh memory, unless that would change what a finished step was given,
so the digest keeps to the messages that its model has seen.

The messages leave the list only when the handler returns. So the digests of a user are turns of one conversation, and
run one at a time. Each `pop` is a write, and a task may make 1,000 writes, so a digest leaves a longer queue's rest for
the next one.
"""

from actonce import Agent, Context

MESSAGES_MAX = 500

agent = Agent("queue-digest")


async def sum_up(messages: list[str]) -> str:
    return ", ".join(messages)  # Call your model here.


@agent.task("chat")
async def chat(ctx: Context, message: dict[str, str]) -> None:
    queue = ctx.memory.list(f"queue/{message['user']}")
    queue.append(message["text"])


@agent.task("digest", conversation=lambda user: user)
async def digest(ctx: Context, user: str) -> str:
    queue = ctx.memory.list(f"queue/{user}")
    messages = [queue.pop(0) for _ in range(min(len(queue), MESSAGES_MAX))]
    summary: str = await ctx.step("model", sum_up, messages)
    await ctx.sleep("1h")  # A long wait, as for an approval, replays the handler.
    return summary
