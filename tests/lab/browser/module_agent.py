"""A chat whose message names the way in which it answers."""

import asyncio
import secrets
from datetime import timedelta

from actonce import Agent, Step

agent = Agent("shop")
agent.chat("reply", manage=True, history="client")


async def stumble(ctx):
    """The model's first call writes something, and fails."""

    async def model(texts):
        text = texts.pop(0)
        ctx.emit(text)
        await asyncio.sleep(0.3)
        if texts:
            raise ConnectionError("the model has hung up")
        return text

    return await ctx.step(Step("model", retries=1), model, ["Lost words.", "Kept."])


@agent.task("reply", conversation=lambda message: message["chat"], retries=0)
async def reply(ctx, message):
    match message["text"]:
        case "refund":
            ctx.emit({"type": "approval", "question": "Refund 40 euros?"})
            if await ctx.wait_for("approval") is not True:
                return "Nothing was refunded."
            return await stumble(ctx)
        case "stumble":
            return await stumble(ctx)
        case "ask and fail":
            await ctx.wait_for("approval")
            raise ValueError("a bug")
        case "history":
            return ", ".join(one["content"] for one in message["messages"])
        case "fail":
            raise ValueError("a bug")
        case "hang":
            ctx.emit("Thinking.")
            await asyncio.sleep(600)
        case "files":
            parts = [part for one in message["messages"] if isinstance(one["content"], list) for part in one["content"]]
            return " ".join(part["image_url"]["url"] for part in parts if part["type"] == "image_url")
        case "remind":
            await ctx.schedule("stretch", "remind", "Stretch!", at=await ctx.now() + timedelta(seconds=1))
        case "dice":
            return secrets.token_hex(8)
    ctx.emit("You said: ")
    return f"You said: {message['text']}"


@agent.task("remind")
async def remind(ctx, text):
    return text
