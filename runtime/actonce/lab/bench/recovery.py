"""Times a restart and a fresh replica's join, in a pool of `growing.py` workers that holds a history."""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass

from actonce.lab.bench.pool import WorkerPool

PAUSE_S = 1.0
"""A task that takes longer than this during a join shows that its replica paused."""


@dataclass(frozen=True, slots=True)
class Recovery:
    """Times run from the start of the process until its replica has caught up and may act."""

    restart_s: float
    """After kill -9."""
    restart_own_s: float
    """Without the interpreter's start-up and the imports."""
    join_s: float
    join_own_s: float
    join_bytes: int
    """Entries, archive rows and blobs that the fresh replica held by then."""
    join_mb_per_s: float
    """Over `join_own_s`."""
    join_peak_rss_bytes: int
    """Of the fresh replica."""
    join_tasks: int
    """Empty tasks that the other replicas ran meanwhile."""
    join_slowest_task_s: float
    join_longest_turn_s: float
    """Of the other replicas' engines."""
    others_kept_acting: bool

    def describe(self) -> list[str]:
        """The figures as sentences."""
        others = "kept acting" if self.others_kept_acting else "paused"
        return [
            f"Restart after kill -9: {self.restart_s:.2f} s, or {self.restart_own_s:.2f} s without Python's start-up.",
            f"Join of a fresh replica: {self.join_s:.2f} s, or {self.join_own_s:.2f} s without Python's start-up, for "
            f"{self.join_bytes / 1e6:,.1f} MB ({self.join_mb_per_s:,.1f} MB/s), with a peak of "
            f"{self.join_peak_rss_bytes / 1e6:,.0f} MB resident.",
            f"The others {others}: the slowest of {self.join_tasks:,} tasks took {self.join_slowest_task_s:.2f} s, "
            f"and their longest engine turn {self.join_longest_turn_s * 1000:,.0f} ms.",
        ]


async def measure_recovery(pool: WorkerPool) -> Recovery:
    """Kill and restart the pool's last worker, then add a fresh one while the others run tasks.

    Raises:
        WorkerFailed: a process ended on its own, or did not catch up in time.
    """
    others = list(pool.workers)
    victim = others[-1]
    await victim.kill()
    began = time.monotonic()
    await victim.begin()
    await victim.read()
    restart_s = time.monotonic() - began
    restart_own_s = await victim.send("started")
    await pool.until_whole()

    await pool.all("weigh")  # forgets the engine turns so far
    await pool.all("probe")
    began = time.monotonic()
    fresh = await pool.add()
    join_s = time.monotonic() - began
    joined = await fresh.send("weigh")
    join_own_s = await fresh.send("started")
    waits = [wait for some in await asyncio.gather(*(other.send("probed") for other in others)) for wait in some]
    weights = await asyncio.gather(*(other.send("weigh") for other in others))
    return Recovery(
        restart_s=round(restart_s, 3),
        restart_own_s=round(restart_own_s, 3),
        join_s=round(join_s, 3),
        join_own_s=round(join_own_s, 3),
        join_bytes=joined["held_bytes"],
        join_mb_per_s=round(joined["held_bytes"] / 1e6 / join_own_s, 2),
        join_peak_rss_bytes=joined["peak_rss_bytes"],
        join_tasks=len(waits),
        join_slowest_task_s=round(max(waits), 3),
        join_longest_turn_s=max(weight["longest_turn_s"] for weight in weights),
        others_kept_acting=max(waits) <= PAUSE_S,
    )
