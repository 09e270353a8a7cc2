"""The time to converge after a partition in which each side archived many tasks.

python -m benchmarks.archive_healing [--tasks 100000]

Two real replicas start apart, each with an archive of its own tasks. The clock runs from the moment that their link
works until both hold all tasks and have equal digests. Meanwhile both are given an empty task every tenth of a second.
"""

from __future__ import annotations

import asyncio
import tempfile
import time
from pathlib import Path
from typing import Any

import click

from actonce.lab.bench.pool import WorkerPool, WorkerProcess
from actonce.lab.bench.speed import spreads
from actonce.lab.wire import Wire
from benchmarks.large_archive import write_journal
from benchmarks.tables import spread

TASKS = 100_000
LIMIT_S = 1_800.0


class Apart(WorkerPool):
    """Replicas that start partitioned, each as a founder."""

    async def start_workers(self) -> None:
        self.network.cut()
        await super().start_workers()

    def add_replica(self, name: str, *, is_founder: bool = False) -> WorkerProcess:
        return super().add_replica(name, is_founder=True)

    async def until_whole(self) -> None:
        """They stay apart until the network heals."""


async def heal(folder: Path, tasks: int) -> dict[str, float]:
    """The seconds to converge, the bytes of one side's tasks, and the longest that a new task took to start."""
    for side, name in enumerate("ab"):
        write_journal(folder / name, agent="bench", replica=name, tasks=tasks, offset=side * tasks)
    async with Apart(folder, 2, cuttable=True) as pool:
        addresses = list(pool.network.addresses.values())
        workers = pool.workers
        side_bytes = (await _status(addresses[0]))["archive"]["bytes"]

        pool.network.heal()
        began = time.monotonic()
        waits_s = [0.0]
        async with asyncio.timeout(LIMIT_S):
            while min([(await _status(address))["archive"]["tasks"] for address in addresses]) < 2 * tasks:
                prefix = f"{len(waits_s)}-"
                sent = (worker.send("trickle", tasks=5, rate=10.0, prefix=worker.name + prefix) for worker in workers)
                waits_s += [wait_s for found in await asyncio.gather(*sent) for wait_s in found["started"]]
        await pool.until_facts("agree", lambda facts: len({one["digest"] for one in facts}) == 1, LIMIT_S)
        return {"heal_s": time.monotonic() - began, "side_bytes": side_bytes, "longest_wait_s": max(waits_s)}


async def _status(address: str) -> Any:
    wire = Wire(int(address.rpartition(":")[2]))
    try:
        return (await wire.ask("GET", "/status", limit_s=LIMIT_S))[1]
    finally:
        wire.close()


def measured(tasks: int = TASKS, runs: int = 1) -> str:
    """The result, in two sentences."""
    samples = []
    for _ in range(runs):
        with tempfile.TemporaryDirectory() as folder:
            samples.append(asyncio.run(heal(Path(folder), tasks)))
    found = spreads(samples)
    return (
        f"With {tasks:,} tasks ({found['side_bytes'] / 1e6:.0f} MB) on each side, the replicas converged in "
        f"{spread(found, 'heal_s', 1)} s.\n"
        f"Meanwhile, the longest wait of a new task for its start was {spread(found, 'longest_wait_s', 2)} s."
    )


@click.command()
@click.option("--tasks", type=click.IntRange(1), default=TASKS, show_default=True, help="On each side.")
def main(tasks: int) -> None:
    """Print the time to converge."""
    click.echo(measured(tasks))


if __name__ == "__main__":
    main()
