"""`pay` needs a majority and a permit. It appends its number and the time to a file that all replicas share."""

import time

from actonce import Agent

agent = Agent("fleet")
agent.quota("llm", 12, 1.0, flight=0.5, reclaim=4.0)


def record(number):
    with open("calls", "a") as calls:
        calls.write(f"{number} {time.monotonic()}\n")


@agent.task("pay")
async def pay(ctx, number):
    async with ctx.quota("llm"):
        record(number)
    return number
