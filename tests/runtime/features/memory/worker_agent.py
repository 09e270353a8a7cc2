"""Handlers that use memory in a worker process."""

from actonce import Agent

agent = Agent("shop")


def add_gift(cart):
    cart.append("gift")


@agent.task("fill")
async def fill(ctx, _):
    ctx.memory["cart"] = ["tea"]
    ctx.memory.list("vouchers").append("A")


@agent.task("deposit", executor="process")
@agent.task("lone-deposit", executor="process", concurrency=1)
def deposit(ctx, _):
    ctx.memory["balance"] = ctx.memory.get("balance", 0) + 1
    return ctx.memory["balance"]


@agent.task("deposit-through-step", executor="process")
def deposit_through_step(ctx, _):
    ctx.memory["balance"] = ctx.step("read", lambda: ctx.memory.get("balance", 0)) + 1


@agent.task("take", executor="process")
async def take(ctx, _):
    return ctx.memory.list("vouchers").pop(0)


@agent.task("cache", executor="process")
def cache(ctx, _):
    if "rate" not in ctx.memory:
        ctx.memory["rate"] = 2
    return ctx.memory["rate"]


@agent.task("drop", executor="process")
async def drop(ctx, _):
    ctx.memory["cart"].append("jam")


@agent.task("drop-sync", executor="process")
def drop_sync(ctx, _):
    ctx.memory["cart"].append("jam")


@agent.task("pass-on", executor="process")
def pass_on(ctx, _):
    counted, emitted, stored, returned, given = (ctx.memory["cart"] for _ in range(5))
    for cart in (counted, emitted, stored, returned):
        cart.append("jam")
    ctx.emit(emitted)
    ctx.memory["last order"] = stored
    ctx.step("gift", add_gift, given)
    return [ctx.step("count", len, counted), returned, given]
