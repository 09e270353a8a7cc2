"""A shop in the README's modes, which also runs on 0.7.0. All its actions go to the service at KIT_SERVICE."""

import os

import httpx

from actonce import Agent, Effect, idempotency_key

agent = Agent("shop", guard="majority", replay="exact", on_doubt="pause")
service = httpx.AsyncClient(base_url=os.environ["KIT_SERVICE"], trust_env=False, timeout=30)


async def act(verb, subject):
    request = {"key": idempotency_key(), "verb": verb, "subject": subject, "replica": os.environ["KIT_NAME"]}
    return (await service.post("/act", json=request)).raise_for_status().json()


async def find(key):
    return (await service.post("/find", json={"key": key})).raise_for_status().json()


@agent.task("trip")
async def trip(ctx, name):
    await ctx.effect(Effect("book", lookup=find, timeout="10s"), act, "book", name)
    await ctx.wait_for("paid")


@agent.on_failure("trip")
async def undo(ctx, failure):
    for effect in failure.effects:
        if not effect.in_doubt or await ctx.step("ask", find, effect.key):
            await ctx.effect(Effect("release", lookup=find, timeout="10s"), act, "release", failure.payload)
    await ctx.effect(Effect("apologize", lookup=find, timeout="10s"), act, "apologize", failure.payload)


async def write_mail(status):
    return f"mail {status}"


@agent.task("order")
async def order(ctx, name):
    status = await ctx.effect(Effect("charge", lookup=find, timeout="10s"), act, "charge", name)
    await ctx.effect("mail", act, await ctx.step("model", write_mail, status), name)
    await ctx.wait_for("packed")
    await ctx.effect("warehouse", act, "ship" if status == "succeeded" else "hold", name)
    return status


@agent.task("pay")
async def pay(ctx, name):
    """Only an operator can settle a transfer that is in doubt."""
    await ctx.wait_for("approved")
    return await ctx.effect(Effect("transfer", timeout="10s"), act, "transfer", name)
