"""An agent for release 0.8.0 and for this one. Only a replica that has attributes declares the kinds that need them."""

import asyncio
from pathlib import Path

from actonce import Agent, CallableSink, Context, NeedsUpgrade

agent = Agent("kit")


def trace(line):
    with Path("trace").open("a") as file:
        print(line, file=file)


async def room(body, key):
    trace(f"post {key}")


agent.sink("room", CallableSink(room))


async def reply(ctx, payload):
    await ctx.post("room", payload)


agent.task("reply")(reply)
agent.task("guarded", guard="majority")(reply)


@agent.task("chat")
async def chat(ctx, text):
    return text or await ctx.wait_for("text")


async def send(ctx, task):
    return await ctx.signal(task, "text", "from a handler")


async def report(ctx, _):
    ctx.set_attributes(stage="done")
    return "reported"


async def double(ctx, _):
    call = await ctx.next_call("double")
    await call.answer(2 * call.value)


async def race(ctx, conversation):
    child = await ctx.spawn("chat", "quick", conversation=conversation)
    return await ctx.first(child=ctx.gather(child), late=ctx.sleep("1h"))


async def label(ctx, conversation):
    child = await ctx.spawn("chat", "labelled", conversation=conversation, attributes={"made_by": ctx.task})
    return await ctx.gather(child)


FEATURES = {feature.__name__: feature for feature in (send, report, double, race, label)}


async def use(ctx, request):
    feature, argument = request
    try:
        return await FEATURES[feature](ctx, argument)
    except NeedsUpgrade as error:
        return {"NeedsUpgrade": str(error)}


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


if hasattr(Context, "set_attributes"):
    agent.task("account")(account)
    agent.task("brief", retention="1s")(account)
    agent.task("busy", timeout=None)(busy)
    agent.task("use", retries=0)(use)
