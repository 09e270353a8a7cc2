"""The table's agents on `actonce.loop`. A task has one turn, so each run is a child."""

import json
from functools import partial

from tests.integrations.parallel.programs import delegating
from tests.integrations.parallel.services import instructions, prompt, refund, think

from actonce import current_context
from actonce.loop import run_turn

tools = {}


async def pay(person):
    return await current_context().effect("refund", refund, person)


pay_in_tool = pay


async def model(ctx, messages):
    said = await think(messages[0]["content"], [one["content"] for one in messages if one["role"] == "tool"])
    if isinstance(said, str):
        return {"content": said}
    calls = [{"id": call, "function": {"name": "act", "arguments": json.dumps(args)}} for call, args in said.items()]
    return {"tool_calls": calls}


async def turn(ctx, order):
    async def act(ctx, person: str) -> str:
        """Serve a person."""
        return await tools[order["name"]](person)

    return await run_turn(ctx, prompt(order["text"]), prompt=instructions(), tools=[act], client=model, model="fake")


def assistant(name, tool, *, is_inner=False):
    tools[name] = tool

    async def run(text):
        ctx = current_context()
        (answer,) = await ctx.gather(await ctx.spawn("turn", {"name": name, "text": text}))
        return answer

    return run


def handoff():
    return partial(assistant("triage", assistant("clerk", pay)), "ann")


def retry():
    return partial(assistant("boss", delegating(assistant("clerk", pay), "stumble")), "ann")
