"""The agent of the browser tests for attributes and calls."""

from actonce import Agent, NonRetryable

agent = Agent("shop")


@agent.task("cart")
async def cart(ctx, _):
    """Refuses a text, with that text as the reason. Adds a number to its total."""
    total = 0
    while True:
        ctx.set_attributes(total=total)
        call = await ctx.next_call("add")
        if isinstance(call.value, str):
            await call.refuse(call.value)
        else:
            total += call.value
            await call.answer(total)


@agent.task("echo")
async def echo(ctx, _):
    _, call = await ctx.first(asked=ctx.next_call("say"), paid=ctx.wait_for("paid"), late=ctx.sleep("1h"))
    await call.answer(call.value)


@agent.task("broken")
async def broken(ctx, _):
    raise NonRetryable("out of stock")
