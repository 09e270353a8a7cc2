"""The task that `actonce bench convergence` runs, and the check of what it leaves in memory."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from actonce.engine.context import Context
from actonce.engine.engine import Engine
from actonce.facade.queries import Queries
from actonce.facade.status.steps import finish
from actonce_crdt import Json


async def post_and_remember(ctx: Context, payload: Json) -> None:
    """Post once, and write to a counter, a set and a register."""
    await ctx.post("room", payload)
    ctx.memory.counter("count").add()
    ctx.memory.set("answered").add(ctx.task)
    ctx.memory["last"] = ctx.task


def task_of(key: str) -> str:
    """The task of an effect's id."""
    return key.rpartition("/")[0]


def read_memory(engine: Engine) -> dict[str, Any]:
    """Read the workload's memory from one replica, as a client would."""
    queries = Queries(engine)
    memory: dict[str, Any] = {"count": 0, "answered": [], "last": None}
    for name in memory:
        page = finish(queries.recall(name))
        if page is not None:
            memory[name] = page["value"]
        while page is not None and "next" in page:
            page = finish(queries.recall(name, after=page["next"]))
            memory[name] += page["value"] if page is not None else []
    return memory


def check_memory(memories: Collection[dict[str, Any]], posted: set[str]) -> list[str]:
    """Compare each replica's memory with the tasks whose posts the sink received, and describe what is wrong.

    A task that ran on both sides of the cut must count once.
    """
    problems = set()
    for memory in memories:
        if memory["count"] != len(posted):
            problems.add(f"the counter in memory is {memory['count']}, but {len(posted)} tasks posted")
        if wrong := posted.symmetric_difference(memory["answered"]):
            problems.add(f"the set in memory is wrong about {len(wrong)} tasks, such as {min(wrong)}")
        if posted and memory["last"] not in posted:
            problems.add(f"the register in memory holds {memory['last']!r}, which no task wrote")
    if len({memory["last"] for memory in memories}) > 1:
        problems.add("the replicas read different values from the register in memory")
    return sorted(problems)
