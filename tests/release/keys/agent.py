"""An agent that also runs on 0.9.0. Its service notes each request's key, and gives no answer while `down` exists."""

from pathlib import Path

from actonce import Agent, CallableSink, Effect, SinkUnknown, idempotency_key

agent = Agent("shop", guard="majority", replay="exact", on_doubt="pause")


def send(key):
    with open("trace", "a") as file:
        file.write(key + "\n")
    return find(key)


def find(key):
    if Path("down").exists():
        raise SinkUnknown("no answer")
    return key if key in Path("trace").read_text().split() else None


agent.sink("desk", CallableSink(lambda body, key: send(key), lookup=find, lookup_lag_s=0, publish_timeout_s=2))


@agent.task("order")
async def order(ctx, _):
    await ctx.post("desk", "reserve")
    await ctx.wait_for("go")
    await ctx.post("desk", "confirm")
    await ctx.gather(await ctx.spawn("pack", None, key="tea"))


@agent.task("pack", executor="process")
async def pack(ctx, _):
    await ctx.effect(Effect("pack", lookup=find, lookup_lag=0, timeout=2), lambda: send(idempotency_key()))
