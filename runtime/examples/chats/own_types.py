"""Serves a handler whose payload, result and events have types of their own as a chat.

    actonce dev own_types.py:agent
    actonce chat    # in a second terminal

The four functions that `agent.chat` gets convert between the chat and the handler. The request names the conversation,
even if the kind has a `conversation=` function that says otherwise.

The functions run in threads. If one of them raises an error or takes more than 10 s, the replica logs that, and the
user sees "the agent could not answer this message". If only `event` fails, the live text ends, and the answer still
arrives.
"""

from dataclasses import dataclass

from actonce import Agent, Context

agent = Agent("helpdesk")


@dataclass
class Ticket:
    customer: str
    body: str


@dataclass
class Solution:
    summary: str


@agent.task("support")
async def support(ctx: Context, ticket: Ticket) -> Solution:
    ctx.emit({"token": "Restart "})
    return Solution("Restart it.")


agent.chat(
    "support",
    payload=lambda conversation, text: Ticket(customer=conversation, body=text),
    text=lambda ticket: ticket.body,  # The transcript shows this as the user's message.
    answer=lambda solution: solution.summary,
    event=lambda event: event.get("token"),  # Return an event that chats understand, or None to hide it.
)
