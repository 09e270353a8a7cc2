"""Lets a benchmark's embedded replica wait for its mesh, so that no measurement includes the start."""

from __future__ import annotations

import asyncio

from actonce.guards.autopilot import VOTERS_MIN
from actonce.server.replica import Replica

POLL_INTERVAL_S = 0.05


async def until_formed(replica: Replica, count: int) -> None:
    """Wait until the replica sees so many members. If three or more need a majority, also wait until all vote."""
    await replica.settled()
    while True:
        status = await replica.status()
        voters = status["roster"]["voters"]
        lacks_voters = count >= VOTERS_MIN and 0 < len(voters) < count
        if len(status["view"]["members"]) >= count and not lacks_voters:
            return
        await asyncio.sleep(POLL_INTERVAL_S)
