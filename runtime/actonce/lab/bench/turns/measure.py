"""One run of the turns benchmark on a started system, and its time to resume a turn."""

from __future__ import annotations

import asyncio
import os
import signal
import time
from pathlib import Path

from actonce.lab.bench.pool import WorkerFailed
from actonce.lab.bench.speed import percentiles
from actonce.lab.bench.turns.deployment import Deployment
from actonce.lab.bench.turns.workload import HELD, POSTS, RESUMED

IN_FLIGHT = 24
LATENCY_TURNS = 100
"""At most so many turns run one at a time, so that their latencies hold no queueing."""
HOLD_LIMIT_S = 60.0
SETTLE_S = 1.0
"""The pause between the start of the held step and the fault."""
POLL_S = 0.005


async def measure(
    deployment: Deployment, *, turns: int, in_flight: int = IN_FLIGHT, single_turns: int = LATENCY_TURNS
) -> dict[str, float]:
    """Warm up, run `turns` with `in_flight` at a time, then some one at a time.

    Raises:
        WorkerFailed: a worker failed, or a post is missing or duplicated.
    """
    warm_up = await deployment.drive(turns=min(turns, 2 * in_flight), in_flight=in_flight, prefix="w")
    under_load = await measure_rate(deployment, turns=turns, in_flight=in_flight, prefix="t")
    disk_bytes = await asyncio.to_thread(deployment.disk_bytes)
    await deployment.take_timings()
    alone = await deployment.drive(turns=min(turns, single_turns), in_flight=1, prefix="l")
    check_posts(deployment.folder, len(warm_up) + turns + len(alone))
    latencies = percentiles({**await deployment.take_timings(), "turn": alone})
    return {**under_load, **latencies, "disk_mb": disk_bytes / 1e6}


async def measure_rate(deployment: Deployment, *, turns: int, in_flight: int, prefix: str) -> dict[str, float]:
    """Run `turns` with `in_flight` at a time. Return their rate, the CPU time of each, and the memory afterwards."""
    before = await deployment.usage()
    began = time.monotonic()
    await deployment.drive(turns=turns, in_flight=in_flight, prefix=prefix)
    took_s = time.monotonic() - began
    after = await deployment.usage()
    return {
        "turns_per_s": turns / took_s,
        "cpu_ms_per_turn": (after["cpu_s"] - before["cpu_s"]) / turns * 1000,
        "memory_mb": after["memory_bytes"] / 1e6,
    }


async def time_to_resume(deployment: Deployment, *, silent: bool, limit_s: float) -> float | None:
    """Seconds from a fault in the middle of a step until that step begins again, or None after `limit_s`.

    The process gets SIGKILL and is restarted at once, as by a supervisor. With `silent` it gets SIGSTOP instead, which
    the others see as they would a lost host. The deployment is of no use afterwards.
    """
    await deployment.workers[0].send("hold")
    pid = await _read_link(deployment.folder / HELD, HOLD_LIMIT_S)
    if pid is None:
        raise WorkerFailed(f"the held turn did not start within {HOLD_LIMIT_S:g} s")
    victim = next(worker for worker in deployment.workers if worker.child.pid == int(pid))
    await asyncio.sleep(SETTLE_S)
    began = time.monotonic()
    if silent:
        victim.child.signal(signal.SIGSTOP)
    else:
        await victim.kill()
        await victim.begin()
    try:
        resumed = await _read_link(deployment.folder / RESUMED, limit_s)
    finally:
        await victim.kill()
    return None if resumed is None else float(resumed) - began


async def _read_link(path: Path, limit_s: float) -> str | None:
    ends = time.monotonic() + limit_s
    while time.monotonic() < ends:
        try:
            return os.readlink(path)
        except FileNotFoundError:
            await asyncio.sleep(POLL_S)
    return None


def check_posts(folder: Path, expected: int) -> None:
    """Raise `WorkerFailed` unless so many turns have posted, each of them once."""
    posts = (folder / POSTS).read_text().split()
    if not len(posts) == len(set(posts)) == expected:
        raise WorkerFailed(f"{expected} turns made {len(posts)} posts, of which {len(set(posts))} differ")
