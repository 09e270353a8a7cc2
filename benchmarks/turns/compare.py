"""The tables of agent turns: every system in the same run, and Actonce by its number of replicas."""

from __future__ import annotations

import asyncio
import math
import os
import tempfile
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Any

from actonce.lab.bench.speed import spreads
from actonce.lab.bench.turns.deployment import Deployment
from actonce.lab.bench.turns.floor import measure_floor
from actonce.lab.bench.turns.measure import measure, time_to_resume
from benchmarks.rivals.servers import Missing
from benchmarks.tables import ratios, seconds, spread, table
from benchmarks.turns.systems import System, deployed

TURNS = 800
"""Several compaction passes, so that the figure of Actonce includes its archiving."""
RESUME_LIMIT_S = 30.0
REPLICAS = (2, 3, 5, 8)
HEADS = (
    "turns/s",
    "CPU a turn, ms",
    "step, p50 / p99 ms",
    "post, p50 / p99 ms",
    "turn, p50 / p99 ms",
    "memory, MB",
    "disk, MB",
)
RATIOS = {
    "turns/s": "turns_per_s",
    "CPU a turn": "cpu_ms_per_turn",
    "step, p50": "step_p50_ms",
    "step, p99": "step_p99_ms",
    "turn, p50": "turn_p50_ms",
    "turn, p99": "turn_p99_ms",
}

Say = Callable[[str], None]
Deploy = Callable[[System], AbstractAsyncContextManager[Deployment]]


def compare(
    systems: Sequence[System],
    *,
    runs: int,
    turns: int,
    say: Say,
    deploy: Deploy = deployed,
    pairs: Sequence[Sequence[str]] = (),
) -> list[str]:
    """The systems alternate, and every other run reverses their order, so that no slow minute falls on one alone.

    Ratios compare the first system with all others, unless `pairs` has the keys of those to compare.
    """
    installed, notes = find_installed(systems)
    found: dict[str, list[dict[str, float]]] = {system.name: [] for system in installed}
    floors = []
    for run in range(runs):
        with tempfile.TemporaryDirectory() as folder:
            floors.append(measure_floor(Path(folder)))
        for system in reversed(installed) if run % 2 else installed:
            found[system.name].append(asyncio.run(_measure(deploy(system), math.ceil(turns * system.share))))
            say(f"turns, run {run + 1}: {system.name}: {found[system.name][-1]['turns_per_s']:.0f} a second")
    rows = [(name, *_cells(spreads(figures))) for name, figures in found.items()]
    floor = spreads(floors)
    parts = f"{floor['fsync_ms']:.2f} ms for an fsync and {floor['round_trip_ms']:.2f} ms for a round trip"
    facts = [f"- Floor: {spread(floor, 'floor_ms', 2)} ms, with {parts}.", *notes]
    lines = table(("", *HEADS), rows)
    for keys in pairs or [[system.key for system in installed]]:
        lines += ratios({system.name: found[system.name] for system in installed if system.key in keys}, RATIOS)
    return [*lines, "", *facts]


def compare_resuming(systems: Sequence[System], *, runs: int, say: Say) -> list[str]:
    """The time to resume a turn after each kind of fault. A case whose first run reaches the limit gets no other."""
    installed, notes = find_installed([system for system in systems if system.resumes])
    faults = ("process killed and restarted", "process silent")
    samples: dict[tuple[System, str], list[float | None]] = {
        (system, fault): [] for system in installed for fault in faults
    }
    rounds: dict[str, list[dict[str, float]]] = {system.name: [{} for _ in range(runs)] for system in installed}
    for run in range(runs):
        for (system, fault), times_s in samples.items():
            if times_s != [None]:
                say(f"resume, run {run + 1}: {system.name}, {fault}")
                times_s.append(took_s := asyncio.run(_resume(system, silent=fault == faults[1])))
                if took_s is not None:
                    rounds[system.name][run][fault] = took_s
    rows = [
        (system.name, *(seconds(samples[system, fault], RESUME_LIMIT_S) for fault in faults)) for system in installed
    ]
    return [*table(("", *faults), rows), *ratios(rounds, {fault: fault for fault in faults}), "", *notes]


def by_replicas(*, runs: int, turns: int, say: Say) -> list[str]:
    """Actonce alone."""

    async def one_run(replicas: int) -> dict[str, float]:
        say(f"turns: {replicas} replicas")
        with tempfile.TemporaryDirectory() as folder:
            async with Deployment(Path(folder), replicas) as deployment:
                return await measure(deployment, turns=turns)

    found = [{replicas: asyncio.run(one_run(replicas)) for replicas in REPLICAS} for _ in range(runs)]
    rows = [(str(replicas), *_cells(spreads([run[replicas] for run in found]))) for replicas in REPLICAS]
    rounds = {f"{replicas} replicas": [run[replicas] for run in found] for replicas in REPLICAS}
    return [*table(("replicas", *HEADS), rows), *ratios(rounds, RATIOS)]


def find_installed(systems: Sequence[System]) -> tuple[list[System], list[str]]:
    """Those that can run here, and notes on their versions and on the others."""
    installed = []
    versions: list[str] = []
    notes = []
    for system in systems:
        try:
            versions += filter(None, system.versions().split(", "))
        except Missing as error:
            notes.append(f"- {system.name} was not measured: {error}.")
        else:
            installed.append(system)
    if versions:
        notes.append(f"- Versions: {', '.join(dict.fromkeys(versions))}.")
    return installed, notes


async def _measure(deploying: AbstractAsyncContextManager[Deployment], turns: int) -> dict[str, float]:
    os.sync()  # the writes that the previous system left behind
    async with deploying as deployment:
        return await measure(deployment, turns=turns)


async def _resume(system: System, *, silent: bool) -> float | None:
    async with deployed(system) as deployment:
        return await time_to_resume(deployment, silent=silent, limit_s=RESUME_LIMIT_S)


def _cells(found: dict[str, Any]) -> list[str]:
    latencies = [
        f"{found[f'{name}_p50_ms']:.1f} / {found[f'{name}_p99_ms']:.1f}" if f"{name}_p50_ms" in found else "-"
        for name in ("step", "post", "turn")
    ]
    return [
        spread(found, "turns_per_s"),
        spread(found, "cpu_ms_per_turn", 1),
        *latencies,
        f"{found['memory_mb']:,.0f}",
        f"{found['disk_mb']:,.0f}",
    ]
