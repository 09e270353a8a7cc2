"""An agent whose tasks store a text in attributes and in the answers of calls."""

import asyncio

from actonce import Agent

agent = Agent("kit")


async def account(ctx, _):
    """It stores the text of each call in all new ways, and never has that text in a payload or a result."""
    while True:
        name, call = await ctx.first(note=ctx.next_call("note"), close=ctx.wait_for("close"))
        if name == "close":
            return
        text, what = call.value
        ctx.set_attributes(note=text)
        if what == "refuse":
            await call.refuse(f"no {text}")
        elif what == "spawn":
            await call.answer((await ctx.spawn("busy", None, attributes={"note": text})).id)
        else:
            await call.answer(text * what)


@agent.task("busy", timeout=None)
async def busy(ctx, _):
    """It runs until it is stopped, and then sets one more attribute. It never answers the call that it has taken."""
    call = await ctx.next_call("hold")
    ctx.set_attributes(held=call.value)
    try:
        await asyncio.Event().wait()
    finally:
        ctx.set_attributes(dropped=call.value)


@agent.task("filler")
async def filler(ctx, size):
    steps, step_bytes = size
    for _ in range(steps):
        await ctx.step("fill", bytes, step_bytes)


agent.task("account")(account)
agent.task("brief", retention="1s")(account)
