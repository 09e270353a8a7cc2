"""An agent for release 0.2.0 and later, whose turns act before, between and after two waits.

Each action leaves a line in the file `trace`. The sink neither deduplicates nor looks up, so it hides nothing.
"""

import asyncio
import json
import os
import uuid
from dataclasses import dataclass
from decimal import Decimal

from pydantic import BaseModel

import actonce
from actonce import Agent, CallableSink


@dataclass
class Order:
    number: int
    price: Decimal


class Draft(BaseModel):
    token: uuid.UUID
    total: Decimal
    note: str | None = None


def trace(number, action, token=None):
    with open("trace", "a") as file:
        file.write(json.dumps([number, action, token, actonce.__version__]) + "\n")


async def room(body, key):
    trace(*body)


def write_draft(price) -> Draft:
    """Its token shows whether a rerun got the recorded draft."""
    return Draft(token=uuid.uuid4(), total=price * 2)


async def research(topic, turns):
    for _ in range(turns):  # so that the first of two parallel steps finishes last
        await asyncio.sleep(0)
    return f"about {topic}"


GUARD = {"guard": "majority"} if "KIT_GUARDED" in os.environ else {}
agent = Agent("kit")
agent.sink("room", CallableSink(room))


@agent.task("ship", **GUARD)
async def ship(ctx, parcel):
    await ctx.post("room", parcel)
    return parcel[1]


@agent.task("order", **GUARD)
async def order(ctx, order: Order):
    async def say(text):
        await ctx.post("room", [order.number, text, str(draft.token)])

    notes = await asyncio.gather(
        ctx.step("research", research, "herons", 200), ctx.step("research", research, "swifts", 0)
    )
    draft = await ctx.step("draft", write_draft, order.price)
    children = []
    answers = []
    for turn in (1, 2):
        await say("working")
        children.append(await ctx.spawn("ship", [order.number, f"parcel {turn}"]))
        await say(f"question {turn}")
        answers.append(await ctx.wait_for("answer", returns=Decimal))
    await ctx.effect("charge", trace, order.number, "charge")
    children.append(await ctx.spawn("ship", [order.number, "parcel 3"]))
    await say("done")
    ctx.memory.counter("finished").add(1)
    return [*notes, str(draft.total), *map(str, answers), *await ctx.gather(*children)]


@agent.task("chat", conversation=lambda order: str(order.number), **GUARD)
def chat(ctx, order: Order):
    def say(text):
        ctx.post("room", [order.number, text, str(draft.token)])

    notes = [ctx.step("research", research, topic, 0) for topic in ("herons", "swifts")]
    draft = ctx.step("draft", write_draft, order.price)
    children = []
    answers = []
    for turn in (1, 2):
        say("working")
        children.append(ctx.spawn("ship", [order.number, f"parcel {turn}"]))
        say(f"question {turn}")
        answers.append(ctx.next_message().price)
    ctx.effect("charge", trace, order.number, "charge")
    children.append(ctx.spawn("ship", [order.number, "parcel 3"]))
    say("done")
    ctx.memory.counter("finished").add(1)
    return [*notes, str(draft.total), *map(str, answers), *ctx.gather(*children)]
