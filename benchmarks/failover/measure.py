"""Times tasks from a fault to their results, on three replicas at default settings."""

from __future__ import annotations

import asyncio
import itertools
import signal
import tempfile
import time
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager
from pathlib import Path

from actonce import Client
from actonce.lab.bench.pool import WorkerFailed
from actonce.lab.bench.speed import spreads
from actonce.lab.mesh import Mesh
from actonce.lab.processes import POLL_INTERVAL_S, Network
from benchmarks.failover.agent import VICTIM
from benchmarks.tables import spread, table
from benchmarks.turns.compare import Say
from benchmarks.turns.systems import worker_environment

LIMIT_S = 120.0
CASES = {
    "step": "A step was running",
    "declared": "A post was under way, and its sink declares `dedupe_concurrent=True`",
    "undeclared": "A post was under way, and its sink declares only `dedupe_window_s`",
    "found": "A post was under way, and a lookup finds it",
    "absent": "A post was under way, and a lookup finds nothing",
}
RETURN = "All three replicas died, and two are started again"


class Shop(Mesh):
    """The replicas, and a client of the two that survive."""

    def __init__(self, folder: Path) -> None:
        environment = worker_environment() | {"SERVICE": str(folder)}
        super().__init__(folder, Network.local(3), "benchmarks.failover.agent:agent", environment)
        self._survivors = [replica for replica in self.replicas if replica.name != VICTIM]
        self._client = Client([replica.address for replica in self._survivors])

    async def launch(self) -> None:
        await super().launch()
        await self.stack.enter_async_context(self._client)

    async def order(self, case: str, order: str) -> float:
        """Run one task, check its result and that the service acted once, and return the time at which it ended."""
        handle = await self._client.submit("order", {"case": case, "order": order}, key=order)
        result = await handle.result(timeout_s=LIMIT_S)
        ended_at = time.monotonic()
        performed = len((self.folder / order).read_text().splitlines())
        if (result, performed) != (order, 1):
            raise WorkerFailed(f"order {order} returned {result!r}, and was performed {performed} times")
        return ended_at

    async def _hang_one(self, case: str) -> asyncio.Task[float]:
        """Submit orders until one hangs on the victim."""
        numbers = itertools.count()
        while True:
            order = f"{case}-{next(numbers)}"
            running = asyncio.create_task(self.order(case, order))
            while not running.done():
                if (self.folder / f"{order}.hangs").exists():
                    return running
                await asyncio.sleep(POLL_INTERVAL_S)
            running.result()

    async def interrupt(self, cases: Collection[str], *, silent: bool) -> dict[str, float]:
        """Kill or freeze the victim while it runs a task of each case. Returns the seconds until each result."""
        async with asyncio.timeout(LIMIT_S):
            hanging = {case: await self._hang_one(case) for case in cases}
        fault_at = time.monotonic()
        self.named(VICTIM).child.signal(signal.SIGSTOP if silent else signal.SIGKILL)
        return {case: await running - fault_at for case, running in hanging.items()}

    async def restart_two(self) -> float:
        """Kill all replicas. Returns the seconds from starting two of them until the result of a new task."""
        for replica in self.replicas:
            replica.child.signal(signal.SIGSTOP)  # so that none sees another die
        for replica in self.replicas:
            replica.child.kill()
        started_at = time.monotonic()
        for replica in self._survivors:
            self.start(replica)
        await self.until("a replica that acts", self._survivors[0].acts, interval_s=0.1)
        return await self.order("declared", "after-restart") - started_at


@asynccontextmanager
async def started() -> AsyncIterator[Shop]:
    """Start a mesh with empty data."""
    with tempfile.TemporaryDirectory(prefix="failover-") as folder:
        async with Shop(Path(folder)) as shop:
            yield shop


async def _one_run() -> tuple[dict[str, float], dict[str, float]]:
    async with started() as shop:
        returned_s = await shop.restart_two()
    async with started() as one, started() as other:  # together, since both mostly wait for a timeout
        killed, silent = await asyncio.gather(one.interrupt(CASES, silent=False), other.interrupt(CASES, silent=True))
    return killed | {"return": returned_s}, silent


def measured(*, runs: int, say: Say) -> list[str]:
    """Return the table."""
    found = []
    for run in range(runs):
        say(f"failover, run {run + 1}")
        found.append(asyncio.run(_one_run()))
    killed, silent = map(spreads, zip(*found, strict=True))
    rows = [(what, spread(killed, case, 2), spread(silent, case, 2)) for case, what in CASES.items()]
    return table(("", "killed, s", "silent, s"), [*rows, (RETURN, spread(killed, "return", 2), "-")])
