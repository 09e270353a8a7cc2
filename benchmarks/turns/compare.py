"""The tables of agent turns: every system in the same run, and Actonce by its number of replicas."""

from __future__ import annotations

import asyncio
import math
import os
import tempfile
from collections.abc import Callable, Coroutine, Mapping, Sequence
from functools import partial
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
Measure = Callable[[System], Coroutine[Any, Any, dict[str, float]]]


def compare(systems: Sequence[System], *, runs: int, turns: int, say: Say) -> list[str]:
    """Return the figures of each system, and those of the first divided by them."""
    installed, notes = find_installed(systems)
    found, floor = run_rounds(installed, partial(_measure, turns=turns), runs=runs, say=say)
    rows = [(name, *_cells(spreads(figures))) for name, figures in found.items()]
    return [*table(("", *HEADS), rows), *ratios(found, RATIOS), "", floor, *notes]


def run_rounds(
    systems: Sequence[System], measure_one: Measure, *, runs: int, say: Say
) -> tuple[dict[str, list[dict[str, float]]], str]:
    """Return the figures of each system round by round, and a note on the machine's floor.

    The systems alternate, and every other round reverses their order, so that no slow minute falls on one alone.
    """
    found: dict[str, list[dict[str, float]]] = {system.name: [] for system in systems}
    floors = []
    for run in range(runs):
        with tempfile.TemporaryDirectory() as folder:
            floors.append(measure_floor(Path(folder)))
        for system in reversed(systems) if run % 2 else systems:
            figures = asyncio.run(measure_one(system))
            found[system.name].append(figures)
            listed = ", ".join(f"{name} {value:.1f}" for name, value in figures.items())
            say(f"turns, run {run + 1}: {system.name}: {listed}")
    floor = spreads(floors)
    parts = f"{floor['fsync_ms']:.2f} ms for an fsync and {floor['round_trip_ms']:.2f} ms for a round trip"
    return found, f"- Floor: {spread(floor, 'floor_ms', 2)} ms, with {parts}."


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


async def _measure(system: System, turns: int) -> dict[str, float]:
    os.sync()  # the writes that the previous system left behind
    async with deployed(system) as deployment:
        return await measure(deployment, turns=math.ceil(turns * system.share))


async def _resume(system: System, *, silent: bool) -> float | None:
    async with deployed(system) as deployment:
        return await time_to_resume(deployment, silent=silent, limit_s=RESUME_LIMIT_S)


def latency_cell(found: Mapping[str, Any], name: str) -> str:
    """The p50 and p99 of a step, a post or a turn."""
    return f"{found[f'{name}_p50_ms']:.1f} / {found[f'{name}_p99_ms']:.1f}" if f"{name}_p50_ms" in found else "-"


def _cells(found: dict[str, Any]) -> list[str]:
    latencies = [latency_cell(found, name) for name in ("step", "post", "turn")]
    return [
        spread(found, "turns_per_s"),
        spread(found, "cpu_ms_per_turn", 1),
        *latencies,
        f"{found['memory_mb']:,.0f}",
        f"{found['disk_mb']:,.0f}",
    ]
