"""Actonce. The chat is served by OpenAI's protocol with `history="client"`, and the loop is a plain task."""

from __future__ import annotations

import asyncio
from typing import Any

from actonce import Agent, Context
from actonce.lab.bench.turns.worker import main
from actonce.lab.bench.turns.workload import Workload
from benchmarks.long.workload import model, tool


def declare(agent: Agent, workload: Workload) -> None:
    agent.chat("reply", history="client")

    @agent.task("reply", conversation=lambda turn: turn["chat"])
    async def reply(ctx: Context, turn: dict[str, Any]) -> str:
        answer = await ctx.step("model", model, turn["messages"])
        return str(answer["content"])

    @agent.task("loop")
    async def loop(ctx: Context, request: dict[str, Any]) -> str:
        messages = request["messages"]
        for _ in range(request["rounds"]):
            with workload.timed("round"):
                call = await ctx.step("model", model, messages)
                messages += [call, await ctx.step("tool", tool, call)]
        return str(messages[-1]["content"])


if __name__ == "__main__":
    asyncio.run(main(declare))
