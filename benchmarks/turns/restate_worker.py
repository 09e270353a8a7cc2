"""Restate. A turn is a call of a service with an idempotency key, and its steps and post are `ctx.run` blocks.

Restate knows a service by one address, so each worker serves one of its own in place of a load balancer.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import aiohttp
import hypercorn.asyncio
import restate

from actonce.lab.bench.turns.workload import STEPS, Payload, Start, Workload

START = Start.from_arguments()
WORKLOAD = Workload(START)
SERVICE = restate.Service(f"turns{START.number}")
INGRESS, ADMIN = START.server.split(",")
UNLIMITED = 2**31 - 1


@SERVICE.handler()
async def turn(ctx: restate.Context, payload: dict) -> None:  # type: ignore[type-arg]
    for step in STEPS:
        with WORKLOAD.timed("step"):
            text = await ctx.run_typed(step, WORKLOAD.think, key=payload["key"], step=step)
    with WORKLOAD.timed("post"):
        await ctx.run_typed("post", WORKLOAD.post, body={"key": payload["key"], "text": text})


@asynccontextmanager
async def registered(*services: restate.Service | restate.VirtualObject) -> AsyncIterator[aiohttp.ClientSession]:
    """Serve these, and tell the server where. Yields a session for further requests."""
    address = f"127.0.0.1:{START.ports[START.number]}"
    config = hypercorn.Config()
    config.bind = [address]
    config.h2_max_concurrent_streams = UNLIMITED  # as Restate's documentation advises
    config.keep_alive_max_requests = UNLIMITED
    config.keep_alive_timeout = UNLIMITED
    async with asyncio.TaskGroup() as group, aiohttp.ClientSession(raise_for_status=True) as http:
        group.create_task(hypercorn.asyncio.serve(restate.app(services=services), config))
        async with http.post(f"{ADMIN}/deployments", json={"uri": f"http://{address}"}):
            pass
        yield http


async def main() -> None:
    async with registered(SERVICE) as http:

        async def run_turn(payload: Payload) -> None:
            headers = {"idempotency-key": payload["key"]}
            async with http.post(f"{INGRESS}/{SERVICE.name}/turn", json=payload, headers=headers) as response:
                await response.read()

        await WORKLOAD.serve(run_turn)


if __name__ == "__main__":
    asyncio.run(main())
