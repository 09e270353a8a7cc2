"""The growth of a mesh of real processes: journals with fsync on this host's disk, sockets, threads, SQLite.

As `growth.py`, in real time and with 24 tasks in flight. Then one replica is killed and restarted, and a fresh one
joins (`recovery.py`). At the end every task is looked for among the posts: each was posted once.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import harmonic_mean
from typing import Any

import anyio.to_thread

from actonce.lab.bench.growth import Footprint, Growth, step, summarize
from actonce.lab.bench.naive import measure_naive
from actonce.lab.bench.pool import WorkerPool
from actonce.lab.bench.recovery import Recovery, measure_recovery
from actonce.lab.bench.turn_task import KIND
from actonce.lab.demo.driver import Narrator

REPLICAS = 3
END_LIMIT_S = 60.0
POLL_INTERVAL_S = 0.2


@dataclass(frozen=True, slots=True)
class Checked:
    """The counts of lost, duplicated, late and resubmitted tasks."""

    lost: int
    """Never posted."""
    doubled: int
    """Posts beyond the first of a task."""
    late: int
    """Tasks that came to light after `forget_after_s`: a replica was held up for so long."""
    again: int
    """Submissions that were repeated, as no disk and peer had confirmed them in time."""
    overloaded: int
    """Submissions that were repeated, as admission control had refused them."""


@dataclass(frozen=True, slots=True)
class Performance:
    """The summary of a run's samples, from before the kill."""

    tasks_per_s: float
    first_tasks_per_s: float
    """In the first tenth of the run."""
    last_tasks_per_s: float
    """In the last tenth."""
    peak_rss_bytes: int
    """Of the largest replica."""
    longest_turn_s: float
    longest_turn_cpu_s: float
    takeovers: int

    def describe(self) -> list[str]:
        """The figures as sentences."""
        change = self.last_tasks_per_s / self.first_tasks_per_s - 1
        return [
            f"Throughput: {self.tasks_per_s:,.0f} tasks/s; {self.first_tasks_per_s:,.0f} in the first tenth and "
            f"{self.last_tasks_per_s:,.0f} in the last ({change * 100:+.0f} %).",
            f"Peak resident memory of the largest replica: {self.peak_rss_bytes / 1e6:,.0f} MB.",
            f"Longest engine turn: {self.longest_turn_s * 1000:,.0f} ms, or "
            f"{self.longest_turn_cpu_s * 1000:,.0f} ms in CPU time. Takeovers: {self.takeovers}.",
        ]


@dataclass(frozen=True, slots=True)
class RealResults:
    """What only a run of real processes measures."""

    checked: Checked
    performance: Performance
    recovery: Recovery


async def run_lasting(
    tasks: int, rate: float | None, value_bytes: int, narrator: Narrator
) -> tuple[Growth, RealResults]:
    """Start a mesh, run the tasks at this rate or as fast as possible, measure on the way, end it.

    Raises:
        ActonceError: a process ended on its own, or the mesh did not come to rest.
    """
    share = tasks // REPLICAS
    each = max(1, step(tasks) // REPLICAS)
    own_rate = rate / REPLICAS if rate is not None else None
    with tempfile.TemporaryDirectory(prefix="actonce-growth-") as folder:
        async with WorkerPool(Path(folder), REPLICAS, module="actonce.lab.bench.growing") as pool:
            names = [worker.name for worker in pool.workers]
            weights = list[Footprint]()
            for upto in range(each, share + 1, each):
                narrator.progress(upto - each, share)
                began = time.monotonic()
                await pool.all("grow", first=upto - each, upto=upto, rate=own_rate, value_bytes=value_bytes)
                tasks_per_s = each * REPLICAS / (time.monotonic() - began)
                found = await weigh(pool)
                weights.append(largest_footprint(upto * REPLICAS, tasks_per_s, found))
            narrator.progress(share, share)
            recovery = await measure_recovery(pool)
            await until_idle(pool)
            lost, doubled = count_posts(pool.posts, names, weights[-1].tasks // REPLICAS)
    checked = Checked(
        lost=lost,
        doubled=doubled,
        late=max(one["late"] for one in found),
        again=sum(one["again"] for one in found),
        overloaded=sum(one["overloaded"] for one in found),
    )
    naive = await anyio.to_thread.run_sync(measure_naive, weights[-1].tasks, each * REPLICAS)
    return summarize(weights, naive, value_bytes), RealResults(checked, performance_of(weights), recovery)


async def weigh(pool: WorkerPool) -> list[dict[str, Any]]:
    """Each replica's own figures, and the size of its files."""
    found = zip(pool.workers, await pool.all("weigh"), strict=True)
    return [{**one, "journal_bytes": pool.disk_bytes(worker.name)} for worker, one in found]


def largest_footprint(tasks: int, tasks_per_s: float, found: Sequence[dict[str, Any]]) -> Footprint:
    """Of three replicas."""

    def largest(name: str) -> Any:
        return max(one[name] for one in found)

    return Footprint(
        tasks=tasks,
        document_bytes=largest("document_bytes"),
        journal_bytes=largest("journal_bytes"),
        entries=largest("entries"),
        remembered=largest("remembered"),
        rss_bytes=sum(one["rss_bytes"] for one in found),
        cpu_s=round(sum(one["cpu_s"] for one in found), 2),
        archived=largest("archived"),
        tasks_per_s=tasks_per_s,
        peak_rss_bytes=largest("peak_rss_bytes"),
        longest_turn_s=largest("longest_turn_s"),
        longest_turn_cpu_s=largest("longest_turn_cpu_s"),
        takeovers=sum(one["takeovers"] for one in found),
    )


def performance_of(weights: Sequence[Footprint]) -> Performance:
    """Summarize samples of real processes that are equally many tasks apart."""
    rates = [weight.tasks_per_s or 0.0 for weight in weights]
    tenth = max(1, len(rates) // 10)
    return Performance(
        tasks_per_s=harmonic_mean(rates),
        first_tasks_per_s=harmonic_mean(rates[:tenth]),
        last_tasks_per_s=harmonic_mean(rates[-tenth:]),
        peak_rss_bytes=weights[-1].peak_rss_bytes or 0,
        longest_turn_s=max(weight.longest_turn_s or 0.0 for weight in weights),
        longest_turn_cpu_s=max(weight.longest_turn_cpu_s or 0.0 for weight in weights),
        takeovers=weights[-1].takeovers or 0,
    )


async def until_idle(pool: WorkerPool) -> None:
    """Wait until nothing is open anywhere, and all hold the same. Raises ChildFailed."""

    async def is_idle() -> bool:
        return all(await pool.all("idle")) and len({one["digest"] for one in await pool.all("facts")}) == 1

    await pool.until("the replicas to come to rest", is_idle, END_LIMIT_S, POLL_INTERVAL_S)


def count_posts(posts: Path, names: Sequence[str], each: int) -> tuple[int, int]:
    """How many of the tasks, so many of each replica, were never posted; how many posts there were beyond the first."""
    seen = {name: bytearray(each) for name in names}
    doubled = 0
    with posts.open() as lines:
        for key in lines:
            name, number = read_key(key)
            doubled += seen[name][number]
            seen[name][number] = 1
    return sum(numbers.count(0) for numbers in seen.values()), doubled


def read_key(key: str) -> tuple[str, int]:
    """The replica and the number in the key of an effect."""
    task = key.partition(f"{KIND}/")[2].partition("/")[0]
    return task[0], int(task[1:])
