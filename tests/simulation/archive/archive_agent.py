"""An agent with a step, a post, a large value and memory, for long runs with eager archiving.

actonce simulate tests/simulation/archive/archive_agent.py:agent --eager-archive --seconds 8 --tasks 12 --seeds 2000
"""

import anyio

from actonce import Agent, HttpSink

agent = Agent("kevin")
agent.sink("room", HttpSink("http://127.0.0.1:7430/posts", lookup_url="http://127.0.0.1:7430/posts/by-key/{key}"))


async def think(size):
    await anyio.sleep(0.1)
    return "x" * size


@agent.task("turn", example={"text": "hello"})
async def turn(ctx, message):
    thought = await ctx.step("think", think, 20_000 if ctx.task.endswith("0") else 20)
    await ctx.post("room", {"length": len(thought)})
    ctx.memory.counter("turns").add()
    ctx.memory.list("history").append(ctx.task)
