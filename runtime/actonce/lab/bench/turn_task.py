"""The agent-sized task of the growth benchmark: a payload, three step results and one post, all of the same size."""

from __future__ import annotations

import base64
import random
from typing import Any

from actonce.engine.context import Context
from actonce.model.agent import Agent
from actonce_crdt import Json

KIND = "turn"
STEPS = ("plan", "tool", "answer")
VALUE_BYTES = 2_000


def user_bytes(tasks: int, value_bytes: int) -> int:
    """The total size of the payloads, step results and post bodies of so many tasks."""
    return tasks * (len(STEPS) + 2) * value_bytes


def random_text(rng: random.Random, size: int) -> str:
    """Base64 of random bytes, so that no value repeats another."""
    return base64.b64encode(rng.randbytes(size * 3 // 4 + 1)).decode()[:size]


def make_payload(rng: random.Random, number: int, value_bytes: int) -> Json:
    return {"n": number, "text": random_text(rng, value_bytes)}


def add_turn_task(agent: Agent, rng: random.Random) -> None:
    """Declare the task on an agent that has the sink "room"."""

    async def think(size: int) -> str:
        return random_text(rng, size)

    @agent.task(KIND)
    async def turn(ctx: Context, message: dict[str, Any]) -> None:
        texts = [await ctx.step(name, think, len(message["text"])) for name in STEPS]
        await ctx.post("room", {"n": message["n"], "text": texts[-1]})
