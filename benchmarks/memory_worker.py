"""A replica process for `benchmarks.memory`: it writes names to the agent's memory, and reads them back."""

from __future__ import annotations

import asyncio
import json
import random
import sys
import time
from pathlib import Path
from typing import Any

from actonce import Agent, Context, Replica
from actonce.lab.bench import growing
from actonce.lab.bench.turn_task import random_text
from actonce.lab.bench.worker import Start, work
from actonce.model.agent import GuardName

NAMES_A_TASK = 100
BYTES_A_TASK = 100_000
"""A task writes fewer names if their values would exceed this."""


def name_of(number: int) -> str:
    """Consecutive numbers give names that are far apart in the index, as the ids of users would be."""
    return f"note-{number * 0x9E3779B1 % 2**32:08x}"


def value_of(number: int, value_bytes: int) -> str:
    return random_text(random.Random(number), value_bytes)


def make_agent(posts: Path, guard: GuardName) -> Agent:
    agent = growing.make_agent(posts, guard)

    @agent.task("remember")
    async def remember(ctx: Context, batch: dict[str, int]) -> None:
        for number in range(batch["first"], batch["upto"]):
            ctx.memory[name_of(number)] = value_of(number, batch["value_bytes"])

    return agent


class MemoryWorker(growing.GrowingWorker):
    """A worker with the additional commands `remember` and `recall`."""

    def __init__(self, start: Start, replica: Replica) -> None:
        super().__init__(start, replica)
        self._commands |= {"remember": self._remember, "recall": self._recall}

    async def _remember(self, first: int, upto: int, value_bytes: int) -> None:
        """Write the names of these numbers."""
        each = max(1, min(NAMES_A_TASK, BYTES_A_TASK // value_bytes))
        todo = iter(range(first, upto, each))

        async def run() -> None:
            for number in todo:
                end = min(number + each, upto)
                await self._complete(
                    "remember", {"first": number, "upto": end, "value_bytes": value_bytes}, f"{number}"
                )

        await asyncio.gather(*(run() for _ in range(growing.IN_FLIGHT)))

    async def _recall(self, numbers: list[int], value_bytes: int) -> dict[str, Any]:
        """Read these names. The seconds that each took, and how many were missing or wrong."""
        waits = list[float]()
        wrong = 0
        for number in numbers:
            began = time.monotonic()
            found = await self._replica.recall(name_of(number))
            waits.append(time.monotonic() - began)
            wrong += found is None or found["value"] != value_of(number, value_bytes)
        return {"waits": waits, "wrong": wrong}


if __name__ == "__main__":
    asyncio.run(work(Start(**json.loads(sys.argv[1])), MemoryWorker, make_agent))
