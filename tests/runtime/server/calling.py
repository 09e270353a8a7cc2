"""An agent that takes calls and has attributes, and values that test their limits."""

import anyio
from tests.agents import new_agent

from actonce import (
    NonRetryable,
)

WAIT_S = 60
UNRULY = "<b>&amp;</b>\x1b[31m\r\nx-header: 1\u202e é"
PAST_A_LIMIT = {
    "32 attributes": {f"a{number}": 1 for number in range(33)},
    "64 characters": {"n" * 65: 1},
    "256 bytes": {"note": "é" * 129},
    "63 bits": {"id": 2**63},
}


def make_agent():
    agent = new_agent("shop")
    agent.chat("reply")

    @agent.task("desk")
    async def desk(ctx, _):
        """Serves calls once it has the signal "open". A call says what to do, and with which value."""
        await ctx.wait_for("open")
        served = 0
        while True:
            call = await ctx.next_call("ask")
            verb, value = call.value
            served += 1
            ctx.set_attributes(served=served)
            if verb == "end":
                return
            if verb == "refuse":
                await call.refuse(value)
            else:
                await call.answer(served if verb == "count" else value)

    @agent.task("broken")
    async def broken(ctx, _):
        raise NonRetryable("out of stock")

    @agent.task("reply", conversation=lambda message: message["chat"])
    async def reply(ctx, message):
        ctx.set_attributes(risk="private-attribute")
        while (call := await ctx.next_call("approval")).value != "end":
            await call.answer("private-answer")
        await call.answer("private-answer")
        return "Goodbye"

    return agent


async def until_one_waits(replica):
    with anyio.fail_after(WAIT_S):
        while not any(row["waiting_for"] for row in await replica.tasks()):
            await anyio.lowlevel.checkpoint()
