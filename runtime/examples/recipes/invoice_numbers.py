"""Gives each invoice a number of its own, which it keeps through failures and waits.

    actonce dev invoice_numbers.py:agent
    actonce submit invoice '"Ann"' --key 1    # in a second terminal
    actonce signal invoice/1 approval true

A task's writes to memory count only when it ends. If the invoice drew its number itself, the next invoice would draw
the same one while the first waits. So a short child draws the number, and its conversation lets only one task draw at a
time. You can pop a voucher or a room from a list in the same way.

If a handler does draw by itself, an operator's retry gives it a new number, unless a side effect has followed
or a finished step was given the old one. If another task has that number too, the log and `actonce report` say so.
"""

from actonce import Agent, Context

agent = Agent("invoice-numbers")


@agent.task("draw", conversation=lambda name: name)
async def draw(ctx: Context, name: str) -> int:
    counter = ctx.memory.counter(name)
    counter.add(1)
    return counter.value


@agent.task("invoice")
async def invoice(ctx: Context, customer: str) -> str:
    [number] = await ctx.gather(await ctx.spawn(draw, "invoices"))
    if await ctx.wait_for("approval") is not True:
        return "declined"
    return f"Invoice {number} for {customer}"
