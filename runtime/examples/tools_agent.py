"""A language model that calls tools, answers once, and loses nothing that was paid for when its replica dies.

Each answer of the model is a step: it is remembered, and the survivor goes on from there. What a tool does to the
outside is an effect, a memory or a task of its own, so it is done once.

It works with any server that speaks OpenAI's chat completions; MODEL_URL, MODEL and MODEL_KEY name one. With Ollama on
this machine, each of the long commands in a terminal of its own:

    ollama pull llama3.2
    actonce feed --port 7430
    export ACTONCE_BOOTSTRAP_EXPECT=3 ACTONCE_JOIN=127.0.0.1:7421,127.0.0.1:7422,127.0.0.1:7423    # in each terminal
    actonce run tools_agent.py:agent --name a --listen 127.0.0.1:7421
    actonce run tools_agent.py:agent --name b --listen 127.0.0.1:7422
    actonce run tools_agent.py:agent --name c --listen 127.0.0.1:7423
    actonce submit ask '{"text": "Remind me in 2 minutes to feed the herons."}' --at 127.0.0.1:7421
"""

import json
import os
from typing import Any

import httpx

from actonce import Agent, Context, HttpSink, MemoryFull, MemoryInvalid, PayloadInvalid

URL = os.environ.get("MODEL_URL", "http://127.0.0.1:11434/v1")
MODEL = os.environ.get("MODEL", "llama3.2")
KEY = os.environ.get("MODEL_KEY", "none")
FEED = os.environ.get("FEED_URL", "http://127.0.0.1:7430/posts")
TURNS_MAX = 10
FACTS_MAX = 50
"""The newest are told to the model: a prompt that only grows is refused one day, and from then on always."""

agent = Agent("tools")
agent.sink("room", HttpSink(FEED, lookup_url=FEED + "?key={key}", lookup_lag_s=0, quote_key=False))
agent.quota("model", 60, "1m")

Message = dict[str, Any]


def tool(name: str, does: str, **fields: str) -> Message:
    """What the model is told of a tool; each field has a type of JSON Schema."""
    schema = {
        "type": "object",
        "properties": {field: {"type": kind} for field, kind in fields.items()},
        "required": list(fields),
    }
    return {"type": "function", "function": {"name": name, "description": does, "parameters": schema}}


TOOLS = [
    tool("remember", "Keep a fact of at most 300 characters for later questions.", fact="string"),
    tool("remind", "Say something in the room after some minutes.", text="string", minutes="number"),
]


async def use(ctx: Context, name: str, arguments: str) -> str:
    """What the model hears of its call. It may have made the tool up, or its arguments."""
    try:
        match name, json.loads(arguments):
            case "remember", {"fact": str(fact)} if len(fact) <= 300:
                ctx.conversation.list("facts").append(fact)
            case "remind", {"text": str(text), "minutes": int() | float() as minutes}:
                await ctx.spawn(remind, {"text": text}, delay=60.0 * minutes)
            case _:
                return f"error: no tool {name!r} takes {arguments}"
    except (TypeError, ValueError, OverflowError, MemoryFull, MemoryInvalid, PayloadInvalid) as error:
        return f"error: {error}"
    return "done"


async def ask_model(ctx: Context, messages: list[Message]) -> Message:
    """One paid answer. All replicas together stay below the limit, and obey it when the provider asks for a pause."""
    async with ctx.quota("model") as spend, httpx.AsyncClient(timeout=httpx.Timeout(600, connect=10)) as client:
        asked = {"model": MODEL, "messages": messages, "tools": TOOLS}
        answer = await client.post(f"{URL}/chat/completions", json=asked, headers={"authorization": f"Bearer {KEY}"})
        spend.answered(answer.status_code, answer.headers)
        if not answer.is_success:
            raise RuntimeError(f"the model's server answers {answer.status_code}: {answer.text[:500]}")
        message: Message = answer.json()["choices"][0]["message"]
    return message


def room_of(asked: dict[str, str]) -> str:
    return asked.get("room", "lobby")


@agent.task("ask", conversation=room_of, retries=20, timeout="30m", example={"room": "lobby", "text": "hello"})
async def ask(ctx: Context, asked: dict[str, str]) -> str:
    """The model answers, uses tools, hears what became of them, and so on, until it has nothing left to call.

    Each room has its own facts, and its questions are answered in order.

    An answer is remembered, so nothing in it may raise: each retry would meet it again.
    """
    known = "\n".join(ctx.conversation.list("facts").last(FACTS_MAX))
    messages: list[Message] = [
        {"role": "system", "content": f"You are Kevin, and help people in a chat room. You know:\n{known}"},
        {"role": "user", "content": asked["text"]},
    ]
    message: Message = {}
    for _ in range(TURNS_MAX):
        message = await ctx.step("model", ask_model, ctx, messages)
        messages.append(message)
        if not message.get("tool_calls"):
            break
        for call in message["tool_calls"]:
            heard = await use(ctx, call["function"]["name"], call["function"]["arguments"])
            messages.append({"role": "tool", "tool_call_id": call["id"], "content": heard})
    text = str(message.get("content") or message.get("refusal") or "I have no answer to that.")
    await ctx.post("room", {"text": text})
    return text


@agent.task("remind", example={"text": "feed the herons"})
async def remind(ctx: Context, what: dict[str, str]) -> None:
    await ctx.post("room", {"text": f"Reminder: {what['text']}"})
