"""A replica that answers chats, at default settings except for its worker slots."""

from __future__ import annotations

import asyncio
import json
import os
from typing import Any

from actonce import Agent, Context, Settings
from actonce.lab.bench.chats.model import ANSWER, CONTEXT_TURNS, generate
from actonce.lab.bench.turns.worker import main
from actonce.lab.bench.turns.workload import Workload

KIND = "chat"
SLOTS_VARIABLE = "BENCH_SLOTS"


def declare_chat(agent: Agent, workload: Workload) -> None:
    async def model(ctx: Context, history: list[Any]) -> str:
        async for token in generate(workload, ctx.task):
            ctx.emit(token)
        return ANSWER

    @agent.task(KIND, conversation=lambda message: message["user"])
    async def chat(ctx: Context, message: dict[str, Any]) -> int:
        history = ctx.conversation.list("history")
        earlier_turns = len(history)
        answer = await ctx.step("model", model, ctx, history.last(CONTEXT_TURNS))
        history.append({"user": message["text"], "agent": answer})
        return earlier_turns


if __name__ == "__main__":
    asyncio.run(main(declare_chat, settings=Settings(slots=json.loads(os.environ[SLOTS_VARIABLE]))))
