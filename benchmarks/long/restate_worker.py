"""Restate. A chat is a virtual object, which runs its turns in order, and the loop is the handler of a service."""

from __future__ import annotations

import asyncio

import restate

from benchmarks.long.workload import model, refuse_turn, tool
from benchmarks.turns.restate_worker import START, WORKLOAD, registered

CHAT = restate.VirtualObject(f"chat{START.number}")
AGENT = restate.Service(f"agent{START.number}")


@CHAT.handler()
async def reply(ctx: restate.ObjectContext, request: dict) -> str:  # type: ignore[type-arg]
    answer = await ctx.run_typed("model", model, messages=request["messages"])
    return str(answer["content"])


@AGENT.handler()
async def loop(ctx: restate.Context, request: dict) -> str:  # type: ignore[type-arg]
    messages = request["messages"]
    for _ in range(request["rounds"]):
        call = await ctx.run_typed("model", model, messages=messages)
        messages += [call, await ctx.run_typed("tool", tool, call=call)]
    return str(messages[-1]["content"])


async def main() -> None:
    async with registered(CHAT, AGENT):
        await WORKLOAD.serve(refuse_turn)


if __name__ == "__main__":
    asyncio.run(main())
