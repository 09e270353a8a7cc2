"""The table of chats: every system in the same run, with more and more people."""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from actonce import ActonceError
from actonce.lab.bench.chats.crowd import Ask, Crowd
from actonce.lab.bench.chats.run import DURATION_S, ChatMesh, allow_connections, measure
from actonce.lab.bench.speed import spreads
from actonce.lab.bench.turns.deployment import Deployment
from benchmarks.chats import lines
from benchmarks.rivals.servers import Postgres
from benchmarks.tables import ratios, spread, table
from benchmarks.turns.compare import Say, find_installed
from benchmarks.turns.systems import WORKERS, System, deployed

PEOPLE = (100, 500)
SATURATED_S = 10.0
"""A system that adds so much to the median answer gets no further run, and no more people."""
OURS = System(key="actonce", name="Actonce", module="actonce.lab.bench.chats.worker")
DBOS = System(key="dbos", name="DBOS", module="benchmarks.chats.dbos_worker", packages=("dbos",), server=Postgres)
BARE = System(key="bare", name="Bare asyncio", module="benchmarks.chats.bare_worker")
SYSTEMS = (OURS, DBOS, BARE)
HEADS = (
    "added to the first token, p50 s",
    "p99 s",
    "added to the answer, p50 / p99 s",
    "CPU a turn, ms",
    "client's CPU a turn, ms",
    "memory, MB",
    "turns",
    "errors in all runs",
)
RATIOS = {
    "added to the first token, p50": "first_token_added_p50_s",
    "p99": "first_token_added_p99_s",
    "CPU a turn": "cpu_ms_per_turn",
}


@dataclass
class Row:
    """The runs of one system with one number of people."""

    system: System
    people: int
    runs: list[dict[str, float]] = field(default_factory=list)
    errors: Counter[str] = field(default_factory=Counter)
    is_saturated: bool = False

    async def run(self, duration_s: float) -> None:
        os.sync()  # the writes that the previous system left behind
        async with _serving(self.system) as (deployment, ask):
            crowd = Crowd(ask, range(self.people))
            try:
                self.runs.append(await measure(deployment, crowd, duration_s))
            except ActonceError:
                if crowd.answer_added_s:
                    raise
        self.errors += crowd.errors
        self.is_saturated = not crowd.answer_added_s or self.runs[-1]["answer_added_p50_s"] > SATURATED_S

    def cells(self) -> list[str]:
        errors = ", ".join(f"{count:,} {name}" for name, count in self.errors.items()) or "0"
        if not self.runs:
            return [*["-"] * (len(HEADS) - 1), errors]
        found = spreads(self.runs)
        return [
            f"{found['first_token_added_p50_s']:.3f}",
            spread(found, "first_token_added_p99_s", 3),
            f"{found['answer_added_p50_s']:.2f} / {found['answer_added_p99_s']:.2f}",
            spread(found, "cpu_ms_per_turn", 1),
            f"{found['client_cpu_ms_per_turn']:.1f}",
            f"{found['memory_mb']:,.0f}",
            f"{found['turns']:,.0f}",
            errors,
        ]


def compare(
    systems: Sequence[System], *, people: Sequence[int], runs: int, say: Say, duration_s: float = DURATION_S
) -> list[str]:
    """The systems alternate, and every other run reverses their order."""
    allow_connections(max(people))
    remaining, notes = find_installed(systems)
    cells: list[Sequence[str]] = []
    compared: list[str] = []
    for count in sorted(people):
        rows = [Row(system, count) for system in remaining]
        for run in range(runs):
            for row in reversed(rows) if run % 2 else rows:
                if not row.is_saturated:
                    say(f"chats, run {run + 1}: {row.system.name}, {count:,} people")
                    asyncio.run(row.run(duration_s))
        cells += [(f"{count:,}", row.system.name, *row.cells()) for row in rows]
        compared += ratios({row.system.name: row.runs for row in rows}, RATIOS, f"{count:,} people")
        remaining = [row.system for row in rows if not row.is_saturated]
    return [*table(("people", "", *HEADS), cells), *compared, "", *notes]


@asynccontextmanager
async def _serving(system: System) -> AsyncIterator[tuple[Deployment, Ask]]:
    if system is OURS:
        with tempfile.TemporaryDirectory(prefix="chats-") as folder:
            async with ChatMesh(Path(folder), WORKERS) as mesh:
                yield mesh, mesh.ask
    else:
        async with deployed(system) as deployment:
            yield deployment, partial(lines.ask, deployment.ports)
