"""The time to converge after a partition in which each side archived many tasks.

python -m benchmarks.archive_healing [--tasks 100000]

Two real replicas start apart, each with an archive of its own tasks. The clock runs from the moment that their link
works until both hold all tasks and have equal digests. Meanwhile both are given an empty task every tenth of a second.
The agent has `guard="available"`, since only that lets both sides of a partition work.

For comparison, the same run times an empty replica that joins one side, without Python's start-up. Afterwards every
journal must hold exactly the rows that were written.
"""

from __future__ import annotations

import asyncio
import shutil
import tempfile
import time
from contextlib import closing
from pathlib import Path
from typing import Any

import click

from actonce import Replica
from actonce.lab.bench.pool import WorkerPool, WorkerProcess
from actonce.lab.bench.speed import spreads
from actonce.lab.bench.worker import make_agent
from actonce.lab.wire import Wire
from actonce.storage.sqlite.connection import open_read_only
from actonce.storage.sqlite.store import FILE_NAME
from benchmarks.large_archive import KINDS, write_journal
from benchmarks.tables import spread

TASKS = 100_000
LIMIT_S = 1_800.0


class Apart(WorkerPool):
    """Replicas that start partitioned, each as a mesh of its own."""

    async def launch(self) -> None:
        # A replica that is told to join another one may not bootstrap a mesh, so each does that in an earlier run.
        for name in self.network.addresses:
            agent = make_agent(self.posts, "available")
            async with Replica(agent, name=name, data=self.folder / name, listen="127.0.0.1:0", new=True) as replica:
                await replica.settled()
        await super().launch()

    async def start_workers(self) -> None:
        self.network.cut()
        await super().start_workers()

    def add_replica(self, name: str, *, is_founder: bool = False) -> WorkerProcess:
        return super().add_replica(name, is_founder=False)

    async def until_whole(self) -> None:
        """They stay apart until the network heals."""


async def heal(folder: Path, tasks: int) -> dict[str, float]:
    """Time a heal, and a join of one side's tasks, and check the rows that each replica ends with."""
    for side, name in enumerate("ab"):
        write_journal(folder / name, agent="bench", replica=name, tasks=tasks, offset=side * tasks)
    rows_of_a = _row_hashes(folder / "a")
    rows_of_both = rows_of_a | _row_hashes(folder / "b")
    shutil.copytree(folder / "a", folder / "join" / "a")

    join_s = await _time_join(folder / "join")
    _check_rows(folder / "join", rows_of_a)
    found = await _time_heal(folder, tasks)
    _check_rows(folder, rows_of_both)
    return {**found, "join_s": join_s, "ratio": found["heal_s"] / join_s}


async def _time_join(folder: Path) -> float:
    """The seconds until an empty replica has caught up with the one in this folder."""
    async with WorkerPool(folder, 1, guard="available", module="actonce.lab.bench.growing") as pool:
        fresh = await pool.add()
        return float(await fresh.send("started"))


async def _time_heal(folder: Path, tasks: int) -> dict[str, float]:
    """The seconds to converge, the bytes of one side's tasks, and the longest that a new task took to start."""
    async with Apart(folder, 2, cuttable=True, guard="available") as pool:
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


def _row_hashes(folder: Path) -> set[int]:
    """Hash each row that `write_journal` made, with its index columns."""
    with closing(open_read_only(folder / FILE_NAME)) as db:
        rows = db.execute("SELECT kind, key, state, stamp, flags, effects, sum, data FROM archive")
        return {hash(row) for row in rows if row[0] in KINDS}


def _check_rows(folder: Path, expected: set[int]) -> None:
    for name in "ab":
        if wrong := _row_hashes(folder / name) ^ expected:
            raise click.ClickException(f"{len(wrong):,} rows are missing or unexpected in {folder / name}")


def measured(tasks: int = TASKS, runs: int = 1) -> str:
    """The result, in three sentences."""
    samples = []
    for _ in range(runs):
        with tempfile.TemporaryDirectory() as folder:
            samples.append(asyncio.run(heal(Path(folder), tasks)))
    found = spreads(samples)
    return (
        f"With {tasks:,} tasks ({found['side_bytes'] / 1e6:.0f} MB) on each side, the replicas converged in "
        f"{spread(found, 'heal_s', 1)} s.\n"
        f"That is {spread(found, 'ratio', 2)} times a join of one side's tasks, "
        f"which took {spread(found, 'join_s', 1)} s.\n"
        f"During the heal, the longest wait of a new task for its start was {spread(found, 'longest_wait_s', 2)} s."
    )


@click.command()
@click.option("--tasks", type=click.IntRange(1), default=TASKS, show_default=True, help="On each side.")
def main(tasks: int) -> None:
    """Print the time to converge."""
    click.echo(measured(tasks))


if __name__ == "__main__":
    main()
