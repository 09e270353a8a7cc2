"""The processes of one measured system."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from actonce.lab.bench.pool import Workers
from actonce.lab.bench.turns.workload import Start
from actonce.lab.processes import free_port

ACTONCE = (sys.executable, "-m", "actonce.lab.bench.turns.worker")


class Deployment(Workers):
    """Worker processes that keep their data in `folder / "data"`. A system with a server extends this."""

    def __init__(
        self,
        folder: Path,
        workers: int,
        *,
        command: Sequence[str] = ACTONCE,
        environment: Mapping[str, str] | None = None,
        server: str = "",
    ) -> None:
        super().__init__(folder)
        self.ports = [free_port() for _ in range(workers)]
        for number in range(workers):
            start = Start(number=number, folder=str(folder), ports=self.ports, server=server)
            self.add_worker(str(number), (*command, start.encode()), environment)

    async def drive(self, *, turns: int, in_flight: int, prefix: str) -> list[float]:
        """Run turns from the workers, in equal shares. Return the seconds that each took."""
        count = min(in_flight, len(self.workers))
        commands = (
            worker.send(
                "drive",
                turns=len(range(number, turns, count)),
                in_flight=len(range(number, in_flight, count)),
                prefix=f"{prefix}{number}-",
            )
            for number, worker in enumerate(self.workers[:count])
        )
        return [took_s for share in await asyncio.gather(*commands) for took_s in share]

    async def usage(self) -> dict[str, float]:
        """CPU time and memory, summed over all processes."""
        found = [await worker.send("usage") for worker in self.workers]
        return {name: sum(one[name] for one in found) for name in found[0]}

    async def take_timings(self) -> dict[str, list[float]]:
        """The seconds of all steps and posts since the last call."""
        timings: dict[str, list[float]] = {}
        for worker in self.workers:
            for name, took_s in (await worker.send("timings")).items():
                timings.setdefault(name, []).extend(took_s)
        return timings

    def disk_bytes(self) -> int:
        """The space that all data files take, without their holes."""
        total = 0
        for path in (self.folder / "data").rglob("*"):
            with suppress(FileNotFoundError):
                total += path.lstat().st_blocks * 512
        return total
