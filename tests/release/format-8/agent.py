"""The agent whose data this kit holds. All that runs, or is posted, leaves a line in the file `trace`."""

import asyncio
import json
import os
import time
from dataclasses import dataclass
from decimal import Decimal

from actonce import Agent, CallableSink, Item, Polled, Rate

LONG = "7300d"
MAKING = "KIT_MAKING" in os.environ
if "KIT_CLOCK" in os.environ:  # what was spent of a budget shows in its own month only
    real, shift = time.time, float(os.environ["KIT_CLOCK"]) - time.time()
    time.time = lambda: real() + shift


def trace(line):
    with open("trace", "a") as file:
        file.write(line + "\n")


async def room(body, key):
    trace(f"post {key} {json.dumps(body)}")
    return {"id": key}


async def bank(body, key):
    await room(body, key)
    if MAKING:
        raise OSError("no answer")
    return {"id": key}


async def step(name):
    trace(f"step {name}")
    return f"{name} {'then' if MAKING else 'now'}"


agent = Agent("kit")
agent.sink("room", CallableSink(room, publish_timeout_s=2))  # neither can be asked, nor refuses repeated keys
agent.sink("bank", CallableSink(bank, publish_timeout_s=2))
agent.quota("llm", 60, "1m", cents=(3000, "month"))
agent.webhook("events", kind="reply")


async def reply(ctx, payload):
    trace(f"run {ctx.task}")
    ctx.memory.counter("answered").add()
    return await ctx.post("room", payload)


agent.task("reply", retention=LONG)(reply)
agent.task("paused", retention=LONG)(reply)
agent.task("guarded", retention=LONG, guard="majority")(reply)


@agent.task("fail", retention=LONG, retries=1)
async def fail(ctx, payload):
    trace(f"run {ctx.task}")
    raise ValueError("meant to fail")


@dataclass
class Mail:
    subject: str

    def __post_init__(self):
        self.subject = f"Re: {self.subject}"


async def draft() -> Mail:
    return Mail("tea" if MAKING else "coffee")


@agent.task("half", retention=LONG, timeout=None)
async def half(ctx, payload):
    """Its history has a value with notes, a patch, and a post whose text differs in the rerun."""
    assert (await ctx.step("draft", draft)).subject == "Re: tea"
    assert ctx.patched("kept")
    begun = "begun" if MAKING else "resumed"
    found = [await ctx.step("one", step, "one"), await ctx.post("room", begun), await ctx.step("two", step, "two")]
    if MAKING:
        trace("half way")
        await asyncio.Event().wait()
    return [*found, await ctx.step("three", step, "three")]


@agent.task("pay", retention=LONG, on_doubt="ask")
async def pay(ctx, payload):
    return await ctx.post("bank", payload)


@agent.task("remember", retention=LONG)
async def remember(ctx, word):
    trace(f"run {ctx.task}")
    ctx.memory["register"] = {"word": word, "values": [1, 2.5, None, True, "ü🦩"]}
    ctx.memory.put("expiring", word, ttl=LONG)
    ctx.memory.counter("counter").add(-2 if word == "stork" else 7)
    ctx.memory.set("set").add(word)
    ctx.memory.map("map")[word] = len(word)
    ctx.memory.list("list").append(word)
    ctx.memory.text("text").append(f"{word} ü🦩\n")
    if word == "stork":
        ctx.memory.set("set").discard("heron")
        ctx.memory.text("text").replace(0, 1, "H")


@agent.task("spend", retention=LONG)
async def spend(ctx, status):
    trace(f"run {ctx.task}")
    async with ctx.quota("llm", cents=100) as spent:
        spent.answered(status, {"Retry-After": "60"} if status == 429 else {})


@agent.poll("1s", kind="reply")
async def news(ctx, cursor):
    trace(f"poll {json.dumps(cursor)}")
    return Polled([] if cursor else [Item(f"item-{n}", n) for n in range(3)], {"page": 3})


@agent.every("2s", missed="skip")
async def tick(ctx, slot):
    trace(f"slot {slot['slot']}")


@agent.task("bulk", retention=LONG, placement="local")
async def bulk(ctx, large):
    """Writes enough entries for a compaction, which archives this replica's finished tasks and memory."""
    trace(f"run {ctx.task}")
    ctx.memory["large"] = large
    for number in range(520):
        ctx.memory.set("numbers").add(str(number))


async def talk(ctx, said):
    """Leaves a reminder, a merged message, a failure and its hook behind."""
    if not MAKING:
        return [failure.messages for failure in await ctx.failures()]
    await ctx.take_messages(quiet=60, limit=1)
    await ctx.schedule("later", "reply", said[0], at="2046-01-01T00:00:00Z")
    raise ValueError("meant to fail")


async def regret(ctx, failure):
    return failure.cause


agent.task("talk", retention=LONG, retries=0, concurrency=1, conversation=lambda said: said[0])(talk)
agent.on_failure("talk")(regret)


async def cart(ctx, fails):
    """Answers and refuses calls until it is closed. A call of `total` stays open until then."""
    items = []
    while True:
        ctx.set_attributes(stage="open", items=len(items), draft=None)
        name, call = await ctx.first(add=ctx.next_call("add"), close=ctx.wait_for("close"), late=ctx.sleep("7000d"))
        if name != "add":
            break
        if call.value in items:
            await call.refuse(f"it has {call.value}")
        else:
            await ctx.step("add", step, call.value)
            items.append(call.value)
            await call.answer(len(items))
    if fails:
        ctx.set_attributes(stage="broken")
        raise ValueError("meant to fail")
    await (await ctx.next_call("total")).answer(len(items))
    ctx.set_attributes(stage="closed")
    return items


async def close(ctx, task):
    return await ctx.signal(task, "close")


async def race(ctx, _):
    """Its child has one of the two signals."""
    child = await ctx.spawn("parcel", None, attributes={"customer": "acme", "express": True, "kilos": 1.5})
    await ctx.signal(child, "label", "first")
    name, results = await ctx.first(sent=ctx.gather(child), late=ctx.sleep("7000d"))
    return [name, results]


async def parcel(ctx, _):
    return [await ctx.wait_for("label"), await ctx.wait_for("label")]


agent.task("cart", retention=LONG, retries=0)(cart)
agent.task("close", retention=LONG)(close)
agent.task("race", retention=LONG)(race)
agent.task("parcel", retention=LONG)(parcel)


def check_books():
    if MAKING:
        raise ValueError("meant to fail")


@agent.task("withdraw", retention=LONG, retries=0)
async def withdraw(ctx, _):
    """Its failure keeps the write before the post. Its step's result is a `Decimal` without an annotation."""
    fee = await ctx.step("fee", lambda: Decimal("1.10" if MAKING else "9.90"))
    ctx.memory.counter("balance").add(-40)
    await ctx.post("room", "withdrawn")
    await ctx.step("books", check_books)
    return str(fee * 3)


@agent.task("page", retention=LONG, rate=Rate(1, "3650d", key=lambda person: person))
async def page(ctx, person):
    return f"paged {person}"


@agent.task("trip", retention=LONG, deadline="7000d")
async def trip(ctx, _):
    """Its child waits for ever, and is cancelled with it."""
    await ctx.gather(await ctx.spawn("hotel", None))


@agent.task("hotel", retention=LONG)
async def hotel(ctx, _):
    await ctx.wait_for("confirmed")
