"""An agent that pays and then fails. The tests deploy edits of this file, and bank.jsonl lists the payments."""

import json
import os
from pathlib import Path

from actonce import Agent, NonRetryable

FOLDER = Path(os.environ["UI_TEST_FOLDER"])

agent = Agent("billing")


async def transfer(order):
    with (FOLDER / "bank.jsonl").open("a") as bank:
        bank.write(json.dumps(order) + "\n")
    return f"receipt for {order['to']}"


async def look_up(name):
    return name


async def book(receipt):
    raise NonRetryable("the books are closed")


@agent.task("invoice")
async def invoice(ctx, name):
    account = await ctx.step("look up", look_up, name)
    receipt = await ctx.effect("pay", transfer, {"to": account, "memo": "Invoice"})
    return await ctx.step("book", book, receipt)


@agent.task("order")
async def order(ctx, name):
    await ctx.effect("fee", transfer, {"to": "the bank"})
    receipt = await ctx.effect("charge", transfer, {"to": name})
    return await ctx.step("book", book, receipt)
