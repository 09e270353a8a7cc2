"""Taking the rights of a dead replica, as a task of the agent itself: one for each session of them.

Its guard is "majority", so one replica runs it; what it decides is a step, which a majority has on disk before anything
follows from it. So whoever runs it next, after a crash, finds the same decision: the rights move once, to one holder.
What may be decided, and why that is safe, is in `features/quotas/leases.py`.
"""

from __future__ import annotations

from typing import Any

import anyio

RECLAIM = "actonce.reclaim"
"""Kind of task. Its key is quota/replica/journal/session."""
LOOK_S = 0.2


async def reclaim_rights(ctx: Any, payload: Any) -> Any:
    """Rows of [resource, giver, receiver, total, late]: the gifts that this makes; none if the holder came back."""
    rows = await ctx.step("decide", _decide, ctx)
    services = ctx._services
    await services.wait(lambda reply: services.quotas.leases.take(rows, reply))
    return rows


async def _decide(ctx: Any) -> Any:
    services = ctx._services
    while True:
        rows = await services.ask(lambda reply: reply(services.quotas.leases.decide(ctx.task)))
        if rows is not None:
            return rows
        await anyio.sleep(LOOK_S)
