"""The built-in task that reclaims a dead replica's permits, one task for each of its sessions.

Its guard is "majority", so one replica runs it. Its decision is a step, which a majority has on disk before it takes
effect. A replica that reruns it after a crash finds the same decision, so the permits move once, to one holder.
What may be decided, and why that is safe, is in `features/quotas/leases.py`.
"""

from __future__ import annotations

from typing import Any

import anyio

RECLAIM = "actonce.reclaim"
"""Kind of task. Its key is quota/replica/journal/session."""
POLL_INTERVAL_S = 0.2


async def reclaim_permits(ctx: Any, payload: Any) -> Any:
    """Return the transfers made, as rows of [resource, giver, receiver, total, late]; none if the holder came back."""
    rows = await ctx.step("decide", _decide, ctx)
    services = _services(ctx)
    await services.wait(lambda reply: services.quotas.leases.take(rows, reply))
    return rows


async def _decide(ctx: Any) -> Any:
    services = _services(ctx)
    while True:
        rows = await services.ask(lambda reply: reply(services.quotas.leases.decide(ctx.task)))
        if rows is not None:
            return rows
        await anyio.sleep(POLL_INTERVAL_S)


def _services(ctx: Any) -> Any:
    """Those of the replica, in whose process this task always runs."""
    return ctx._backend.calls.services
