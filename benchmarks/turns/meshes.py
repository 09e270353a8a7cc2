"""What a turn costs a mesh that has a JetStream stream to itself, and one that shares it.

Each mesh gets the same steady rate, low enough that all of them fit on two cores.
"""

from __future__ import annotations

import asyncio
import json
import sys
import tempfile
import time
from pathlib import Path

from actonce.lab.bench.pool import WorkerFailed
from actonce.lab.bench.speed import spreads
from actonce.lab.bench.turns.deployment import Deployment
from actonce.lab.bench.turns.workload import POSTS, make_payload
from actonce.lab.processes import Rig
from benchmarks.rivals.servers import Nats, cpu_s
from benchmarks.tables import spread, table
from benchmarks.turns.compare import Say
from benchmarks.turns.systems import WORKERS, worker_environment

MESHES = (1, 2)
RATE = 25.0
TURNS = 600
WARM_UP_TURNS = 48
"""All three are for each mesh."""
STREAM = "inbox"
COMMAND = (sys.executable, "-m", "benchmarks.turns.jetstream_worker")
COLUMNS = (
    ("turns/s of all", "turns_per_s", 0),
    ("a mesh's CPU a turn, ms", "cpu_ms_per_turn", 1),
    ("a mesh's memory, MB", "memory_mb", 0),
    ("a mesh's disk, MB", "disk_mb", 0),
    ("CPU of NATS a turn, ms", "nats_cpu_ms_per_turn", 1),
)


class SharedStream(Rig):
    """A NATS server, and the meshes that read its stream."""

    def __init__(self, folder: Path, meshes: int) -> None:
        super().__init__(folder)
        self.server = Nats(folder, durable=True)
        self.meshes = [
            Deployment(
                folder / f"mesh-{number}",
                WORKERS,
                command=COMMAND,
                environment=worker_environment() | {"MESH": str(number), "MESHES": str(meshes)},
                server=f"{self.server.url}/{STREAM}",
            )
            for number in range(meshes)
        ]
        self.children += [self.server.child, *(child for mesh in self.meshes for child in mesh.children)]
        self._published: list[str] = []

    async def launch(self) -> None:
        import nats  # an extra, which the other benchmarks do without

        self.server.start()
        for mesh in self.meshes:
            mesh.folder.mkdir()
            await self.stack.enter_async_context(mesh)
        client = await nats.connect(self.server.url)
        self.stack.push_async_callback(client.close)
        self._jetstream = client.jetstream()
        await self.until("the sources to create the stream", self._jetstream.streams_info)

    async def drive(self, turns: int) -> None:
        """Publish turns, each to a conversation of its own, and check that each is posted once."""
        began = time.monotonic()
        for number in range(turns):
            await asyncio.sleep(began + number / (RATE * len(self.meshes)) - time.monotonic())
            key = f"t{len(self._published)}"
            await self._jetstream.publish(f"{STREAM}.{key}", json.dumps(make_payload(key)).encode())
            self._published.append(key)
        await self.until("every turn to post", lambda: set(self._posts()) == set(self._published))
        if len(self._posts()) != len(self._published):
            raise WorkerFailed(f"{len(self._published)} turns made {len(self._posts())} posts")

    async def usage(self) -> dict[str, float]:
        """Summed over the meshes."""
        found = [await mesh.usage() for mesh in self.meshes]
        return {name: sum(one[name] for one in found) for name in found[0]} | {"nats_s": cpu_s(self.server.child.pid)}

    def _posts(self) -> list[str]:
        return [key for mesh in self.meshes for key in (mesh.folder / POSTS).read_text().split()]


async def measure(meshes: int, turns_per_mesh: int) -> dict[str, float]:
    """One run. A mesh's figures are the means over the meshes."""
    turns = turns_per_mesh * meshes
    with tempfile.TemporaryDirectory(prefix="meshes-") as folder:
        async with SharedStream(Path(folder), meshes) as stream:
            await stream.drive(min(turns, WARM_UP_TURNS * meshes))
            before = await stream.usage()
            began = time.monotonic()
            await stream.drive(turns)
            took_s = time.monotonic() - began
            after = await stream.usage()
            return {
                "turns_per_s": turns / took_s,
                "cpu_ms_per_turn": (after["cpu_s"] - before["cpu_s"]) / turns * 1000,
                "memory_mb": after["memory_bytes"] / meshes / 1e6,
                "disk_mb": sum(mesh.disk_bytes() for mesh in stream.meshes) / meshes / 1e6,
                "nats_cpu_ms_per_turn": (after["nats_s"] - before["nats_s"]) / turns * 1000,
            }


def by_meshes(*, runs: int, say: Say, turns: int = TURNS, meshes: tuple[int, ...] = MESHES) -> list[str]:
    """The lines of the table."""
    found: dict[int, list[dict[str, float]]] = {count: [] for count in meshes}
    for run in range(runs):
        for count in reversed(meshes) if run % 2 else meshes:
            say(f"meshes, run {run + 1}: {count}")
            found[count].append(asyncio.run(measure(count, turns)))
    rows = [
        (str(count), *(spread(spreads(figures), name, digits) for _, name, digits in COLUMNS))
        for count, figures in found.items()
    ]
    return table(("meshes", *(head for head, _, _ in COLUMNS)), rows)
