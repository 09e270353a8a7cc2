"""A Restate service that runs checked turns. The idempotency key of a post is `ctx.uuid()`, which survives a retry."""

from __future__ import annotations

import asyncio

import restate

from actonce.lab.bench.turns.workload import STEPS
from benchmarks.turns.cluster.workload import PLAIN, SEED_LENGTH, LoggedWorkload
from benchmarks.turns.restate_worker import START, registered

WORKLOAD = LoggedWorkload(START)
SERVICE = restate.Service(f"turns{START.number}")


@SERVICE.handler()
async def turn(ctx: restate.Context, payload: dict) -> str:  # type: ignore[type-arg]
    key = payload["key"]
    text: str = payload["text"]
    for step in STEPS:
        with WORKLOAD.timed("step"):
            text = await ctx.run_typed(step, WORKLOAD.run_step, key=key, step=step, seed=text[:SEED_LENGTH])
    post = WORKLOAD.post_plainly if payload["sink"] == PLAIN else WORKLOAD.post_with_key
    with WORKLOAD.timed("post"):
        await ctx.run_typed("post", post, body={"key": key, "text": text}, idempotency_key=str(ctx.uuid()))
    return text[:SEED_LENGTH]


async def main() -> None:
    async with registered(SERVICE):
        await WORKLOAD.report()


if __name__ == "__main__":
    asyncio.run(main())
