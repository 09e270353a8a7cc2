"""A handler that uses every member of `ctx`, and then waits."""

import asyncio

from actonce import Agent, CallableSink

agent = Agent("kit")
agent.sink("desk", CallableSink(lambda *_: "sent"))
agent.quota("model", limit=100, per="1m")


@agent.task("child")
async def child(ctx, payload):
    return payload


@agent.task("every", conversation=lambda payload: "ada", retries=0)
async def every(ctx, payload):
    async def inner():
        return 1

    async def outer():
        return await ctx.substep("inner", inner)

    assert all([ctx.task, ctx.attempt, ctx.fence, ctx.in_main_flow, not ctx.in_step])
    ctx.memory.counter("runs").add(1)
    ctx.conversation.counter("turns").add(1)
    await ctx.emit(ctx.records_inputs)
    with ctx.observe("model", "prompt"):
        async with ctx.quota("model") as spend:
            spend.cool(0.01)
    async with ctx.quota("model") as spend:
        spend.unsent()
    assert ctx.quota_limits("model")
    ctx.run_state([], name="deps", cure="")
    assert await ctx.step("outer", outer) == 1
    assert await ctx.has_step("outer")
    assert ctx.patched("change")
    assert await ctx.effect("pay", inner) == 1
    assert await asyncio.to_thread(ctx.from_thread, inner) == 1
    await ctx.now()
    await ctx.uuid()
    await ctx.random()
    await ctx.sleep(0.01)
    assert await ctx.failures() == []
    assert await ctx.approval_reason() == ""
    assert await ctx.take_messages() == []
    with ctx.skippable("a node"), ctx.may_differ():
        assert await ctx.post("desk", "hello", key="hello") == "sent"
    assert await ctx.next_message() == "answer"
    assert await ctx.gather(await ctx.spawn("child", 2)) == [2]
    ctx.set_attributes(stage="racing")
    assert await ctx.signal(ctx.task, "nudge", 3)
    assert await ctx.first(call=ctx.next_call("ask"), nudged=ctx.wait_for("nudge")) == ("nudged", 3)
    assert await ctx.first(sent=ctx.gather(await ctx.spawn("child", 4)), late=ctx.sleep("1h")) == ("sent", [4])
    assert await ctx.cancel(await ctx.spawn("every", "later", delay="1d")) == "cancelled"
    await ctx.schedule("daily", "child", every="1d")
    assert len(await ctx.schedules()) == 1
    assert await ctx.unschedule("daily")
    await ctx.erase_conversation()
    print("came to the last wait")
    await ctx.wait_for("approval")


agent.chat("every")
