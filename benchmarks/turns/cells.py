"""What a turn costs in four cells and in one mesh, and how long a split pauses a conversation.

A turn costs less when more turns share a commit. So the mesh runs at the rate of one cell, and at that of all four.
"""

from __future__ import annotations

import asyncio
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from actonce import Client
from actonce.cli.splitting import open_split
from actonce.lab.bench.pool import WorkerFailed
from actonce.lab.bench.speed import spreads
from actonce.lab.bench.turns.deployment import Deployment
from actonce.lab.bench.turns.measure import IN_FLIGHT
from actonce.lab.bench.turns.worker import KIND, RESULT_LIMIT_S
from actonce.lab.bench.turns.workload import POSTS, Payload, drive, make_payload
from actonce.lab.processes import Rig
from benchmarks.rivals.servers import Nats, cpu_s
from benchmarks.tables import ratios, spread, table
from benchmarks.turns.compare import Say
from benchmarks.turns.systems import WORKERS, worker_environment

COMMAND = (sys.executable, "-m", "benchmarks.turns.cell_worker")
CONVERSATIONS = 1_000
COSTS = (
    ("CPU a turn, ms", "cpu_ms", 1),
    ("without idle CPU, ms", "net_cpu_ms", 1),
    ("idle CPU, ms/s", "idle_ms_per_s", 0),
    ("bytes a turn on the fullest replica", "stored_bytes", 0),
)
SPLIT = (("stored turns", "turns", 0), ("duration, s", "took_s", 1), ("slowest turn, s", "slowest_s", 2))

Figures = dict[str, float]


@dataclass(frozen=True, slots=True, kw_only=True)
class Size:
    """The defaults fit on two cores."""

    splits: Sequence[tuple[str, str]] = (("home", "two"), ("home", "three"), ("two", "four"))
    replicas: int = WORKERS
    stored_turns: int = 2_000
    rate: float = 15.0
    """Turns a second for each cell."""
    duration_s: float = 7.0


class Meshes(Rig):
    """One plain mesh, or cells with their NATS server. A `Client` in this process sends the turns."""

    def __init__(self, folder: Path, size: Size, *, has_cells: bool) -> None:
        super().__init__(folder)
        self.size = size
        self.server = Nats(folder, durable=True) if has_cells else None
        self.meshes: dict[str, Deployment] = {}
        self.turns = 0

    async def launch(self) -> None:
        if self.server is not None:
            self.children.append(self.server.child)
            self.server.start()
        await self.add("home")
        await self.connect()

    async def connect(self) -> None:
        """A new client learns the layout with its first answer."""
        self._client = await self.stack.enter_async_context(Client(self.addresses("home"), timeout_s=RESULT_LIMIT_S))

    async def add(self, cell: str) -> None:
        folder = self.folder / cell
        folder.mkdir()
        if self.server is None:
            mesh = Deployment(folder, self.size.replicas)
        else:
            variables = worker_environment() | {"CELL": cell}
            mesh = Deployment(
                folder, self.size.replicas, command=COMMAND, environment=variables, server=self.server.url
            )
        self.meshes[cell] = await self.stack.enter_async_context(mesh)
        self.children += mesh.children

    def addresses(self, cell: str) -> list[str]:
        return [f"127.0.0.1:{port}" for port in self.meshes[cell].ports]

    async def turn(self, _: Payload | None = None) -> float:
        """Run one, and return its seconds."""
        began = time.monotonic()
        self.turns += 1
        key = f"t{self.turns}"
        handle = await self._client.submit(KIND, make_payload(key), key=key, conversation=self.turns % CONVERSATIONS)
        await handle.result(RESULT_LIMIT_S)
        return time.monotonic() - began

    async def fill(self, turns: int) -> None:
        await drive(self.turn, turns=turns, in_flight=IN_FLIGHT, prefix="")

    async def steadily(self, rate: float, is_over: Callable[[], bool]) -> list[float]:
        """Begin turns at this rate, however long they take. Returns the seconds of each."""
        began = time.monotonic()
        turns: list[asyncio.Task[float]] = []
        async with asyncio.TaskGroup() as group:
            while not (turns and is_over()):
                turns.append(group.create_task(self.turn()))
                await asyncio.sleep(began + len(turns) / rate - time.monotonic())
        return [one.result() for one in turns]

    async def split(self, source: str, target: str) -> Figures:
        await self.add(target)
        stored = self.turns
        began = time.monotonic()
        sides = self.addresses(source), self.addresses(target)
        async with open_split(*sides, progress=lambda _: None, secret=None) as split:
            running = asyncio.create_task(split.run())
            took_s = await self.steadily(2 * self.size.rate, running.done)
            await running
        return {"turns": stored, "took_s": time.monotonic() - began, "slowest_s": max(took_s)}

    async def costs(self, rate: float) -> Figures:
        before_s = await self._cpu_s()
        began = time.monotonic()
        turns = len(await self.steadily(rate, lambda: time.monotonic() - began >= self.size.duration_s))
        used_s = await self._cpu_s() - before_s
        took_s = time.monotonic() - began
        idle_share = await self._idle_share()
        self._check_posts()
        return {
            "cpu_ms": used_s / turns * 1000,
            "net_cpu_ms": (used_s - idle_share * took_s) / turns * 1000,
            "idle_ms_per_s": idle_share * 1000,
            "stored_bytes": await self._most_bytes() / self.turns,
        }

    async def _idle_share(self) -> float:
        """The least of several samples, since the last turns are still being archived."""
        shares = []
        for _ in range(3):
            before_s = await self._cpu_s()
            began = time.monotonic()
            await asyncio.sleep(self.size.duration_s / 7)
            shares.append((await self._cpu_s() - before_s) / (time.monotonic() - began))
        return min(shares)

    async def _cpu_s(self) -> float:
        replicas_s = sum([(await mesh.usage())["cpu_s"] for mesh in self.meshes.values()])
        return replicas_s + (0.0 if self.server is None else cpu_s(self.server.child.pid))

    async def _most_bytes(self) -> int:
        sizes = [0]
        for address in (one for cell in self.meshes for one in self.addresses(cell)):
            async with Client(address) as client:
                status = await client.status()
            sizes.append(status["admission"]["document"]["used"] + status["archive"]["bytes"])
        return max(sizes)

    def _check_posts(self) -> None:
        posts = [key for mesh in self.meshes.values() for key in (mesh.folder / POSTS).read_text().split()]
        if not len(posts) == len(set(posts)) == self.turns:
            raise WorkerFailed(f"{self.turns} turns made {len(posts)} posts, of which {len(set(posts))} differ")


async def measure(size: Size, say: Say) -> dict[str, Figures]:
    """One run: the figures of each row."""
    cells = len(size.splits) + 1
    total = size.rate * cells
    rows = {}
    with tempfile.TemporaryDirectory(prefix="mesh-") as folder:
        async with Meshes(Path(folder), size, has_cells=False) as mesh:
            await mesh.fill(size.stored_turns // 10)
            for rate in (size.rate, total):
                rows[f"one mesh, {rate:g} turns/s"] = await mesh.costs(rate)
    with tempfile.TemporaryDirectory(prefix="cells-") as folder:
        async with Meshes(Path(folder), size, has_cells=True) as meshes:
            await meshes.fill(size.stored_turns)
            for source, target in size.splits:
                say(f"cells: splitting {source} into {target}")
                rows[f"{source} into {target}"] = await meshes.split(source, target)
            await meshes.connect()
            await meshes.fill(size.stored_turns // 10)
            rows[f"{cells} cells, {total:g} turns/s in all"] = await meshes.costs(total)
    return rows


def by_cells(*, runs: int, say: Say, size: Size) -> list[str]:
    """The lines of both tables."""
    found = []
    for run in range(runs):
        say(f"cells, run {run + 1}")
        found.append(asyncio.run(measure(size, say)))
    rounds = {label: [run[label] for run in found] for label in reversed(found[0]) if "cpu_ms" in found[0][label]}
    compared = ratios(rounds, {"CPU a turn": "cpu_ms", "bytes a turn": "stored_bytes"})
    return [*_table("", COSTS, found), *compared, "", *_table(f"split at {2 * size.rate:g} turns/s", SPLIT, found)]


def _table(title: str, columns: Sequence[tuple[str, str, int]], runs: list[dict[str, Figures]]) -> list[str]:
    rows = [
        (label, *(spread(spreads([run[label] for run in runs]), name, digits) for _, name, digits in columns))
        for label, figures in runs[0].items()
        if figures.keys() == {name for _, name, _ in columns}
    ]
    return table((title, *(head for head, _, _ in columns)), rows)
