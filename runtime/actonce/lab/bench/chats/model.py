"""A model that is as slow as a real one, and costs no CPU."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

from actonce.lab.bench.turns.workload import Workload

FIRST_TOKEN_S = 0.5
TOKENS = 40
TOKEN_INTERVAL_S = 0.1
TOKEN = "twelve chars"
ANSWER = TOKEN * TOKENS
ANSWER_S = FIRST_TOKEN_S + TOKENS * TOKEN_INTERVAL_S
QUESTION = "x" * 200
CONTEXT_TURNS = 20


async def generate(workload: Workload, key: str) -> AsyncIterator[str]:
    """Stream one answer. Each call leaves a line in the file of posts, so that a repeated one is found."""
    await workload.post({"key": key})
    await asyncio.sleep(FIRST_TOKEN_S)
    for _ in range(TOKENS):
        yield TOKEN
        await asyncio.sleep(TOKEN_INTERVAL_S)
