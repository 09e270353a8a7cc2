"""An agent whose refunds only an operator can approve."""

from actonce import Agent
from actonce.loop import approve

agent = Agent("shop")
agent.chat("reply")


@agent.task("reply", conversation=lambda message: message["chat"])
async def reply(ctx, message):
    questions = [f"Refund {message['text']}?", f"{'Mind the history. ' * 100}Also send a voucher?"]
    return str([await approve(ctx, question, by="operator") for question in questions])
