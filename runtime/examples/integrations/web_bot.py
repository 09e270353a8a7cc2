"""A bot for any chat client. Set OPENAI_API_KEY and MODEL, then run `actonce dev web_bot.py:agent`."""

import json
import os
from datetime import timedelta

from openai import AsyncOpenAI, pydantic_function_tool
from pydantic import create_model

from actonce import Agent, Context, FileSink

agent = Agent("shop", replay="exact")
agent.chat("reply", history="client")
agent.sink("orders", FileSink("orders.jsonl"))
agent.task("remind")(lambda ctx, text: f"Reminder: {text}")
TOOLS = [create_model("buy", item=str), create_model("remind", text=str, in_minutes=float)]
OPTIONS = {"model": os.environ["MODEL"], "tools": [pydantic_function_tool(tool) for tool in TOOLS]}
client = AsyncOpenAI()


@agent.task("reply")
async def reply(ctx: Context, message: dict[str, list[object]]) -> str:
    messages = message["messages"]
    for _ in range(10):
        completion = await ctx.step("model", client.chat.completions.create, messages=messages, **OPTIONS)
        if not (said := completion.choices[0].message).tool_calls:
            return said.content or ""
        messages.append(said.to_dict())
        for call in said.tool_calls:
            arguments = json.loads(call.function.arguments)
            allowed = True
            if call.function.name == "remind":
                due = await ctx.now() + timedelta(minutes=arguments["in_minutes"])
                await ctx.schedule(call.id, "remind", arguments["text"], at=due)
            else:
                ctx.emit({"type": "approval", "id": call.id, "name": "buy", "arguments": arguments})
                if allowed := await ctx.wait_for("approval") is True:
                    await ctx.post("orders", arguments)
            messages.append({"role": "tool", "tool_call_id": call.id, "content": "done" if allowed else "denied"})
    return "I could not finish that."
