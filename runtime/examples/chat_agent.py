"""A chat bot that answers in order, remembers each chat, and asks before it forgets one.

    actonce run chat_agent.py:agent --name a --new
    actonce submit chat '{"chat": "ada", "text": "hello"}' --wait 10
    actonce submit chat '{"chat": "ada", "text": "forget"}'
    tail -n 1 replies.jsonl
    actonce submit chat '{"chat": "ada", "text": "yes"}'
    actonce conversations show chat ada

Restart the replica between the question and the answer: the question is not asked again.
"""

from dataclasses import dataclass

from actonce import Agent, Context, FileSink, WaitTimeout

agent = Agent("companion")
agent.sink("chat", FileSink("replies.jsonl"))


@dataclass
class Message:
    chat: str
    text: str


async def ask_model(history: list[dict[str, str]], text: str) -> str:
    """Call your model here."""
    earlier = f"Before that you said {history[-1]['user']!r}." if history else "Nice to meet you."
    return f"You said {text!r}. {earlier}"


@agent.task(
    "chat",
    conversation=lambda message: message.chat,
    conversation_idle="30d",
    example={"chat": "ada", "text": "hello"},
)
async def chat(ctx: Context, message: Message) -> str:
    """One turn. The next message of this chat waits until it has ended."""
    history = ctx.conversation.list("history")
    if message.text != "forget":
        answer: str = await ctx.step("model", ask_model, history.last(20), message.text)
        history.append({"user": message.text, "agent": answer})
    elif await confirm(ctx, "Forget this chat?"):
        history.clear()
        answer = "Forgotten."
    else:
        answer = "I will keep it."
    await ctx.post("chat", {"chat": message.chat, "text": answer})
    return answer


async def confirm(ctx: Context, question: str) -> bool:
    """Ask, and take the next message as the answer."""
    await ctx.post("chat", {"chat": ctx.conversation.key, "text": f"{question} (yes/no)"})
    try:
        reply: Message = await ctx.next_message(timeout="1h")
    except WaitTimeout:
        return False
    return reply.text == "yes"
