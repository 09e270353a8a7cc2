"""The rate of turns under two loads, and the time of single turns, all on one deployment of each system."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from actonce.lab.bench.speed import spreads
from actonce.lab.bench.turns.measure import IN_FLIGHT, check_posts, measure, measure_rate
from actonce.lab.bench.turns.workload import POSTS
from benchmarks.tables import ratios, spread, table
from benchmarks.turns.cluster.systems import deployed
from benchmarks.turns.compare import Say, find_installed, latency_cell, run_rounds
from benchmarks.turns.systems import System

CROWD = 200
"""The turns in flight under the higher load."""
FIGURES = {
    f"turns/s, {IN_FLIGHT} in flight": "turns_per_s",
    f"turns/s, {CROWD} in flight": "crowd_turns_per_s",
    "single turn, p50": "turn_p50_ms",
    "single turn, p99": "turn_p99_ms",
    f"CPU a turn, {IN_FLIGHT} in flight": "cpu_ms_per_turn",
    f"CPU a turn, {CROWD} in flight": "crowd_cpu_ms_per_turn",
}
DETAILS = ("step, p50 / p99 ms", "post, p50 / p99 ms", "memory, MB", "disk, MB")


@dataclass(frozen=True, slots=True, kw_only=True)
class Size:
    """The turns of one round."""

    turns: int = 1_200
    single_turns: int = 300
    crowd_turns: int = 3_000
    """Each of the places in flight is used 15 times, so the start and the end of the load weigh little."""


def compare(systems: Sequence[System], *, runs: int, say: Say, size: Size) -> list[str]:
    """Return the figures of each system, and those of the first divided by them."""
    installed, notes = find_installed(systems)
    found, floor = run_rounds(installed, partial(measure_round, size=size), runs=runs, say=say)
    medians = {name: spreads(rounds) for name, rounds in found.items()}
    heads = [f"{head} (ms)" if _is_time(name) else head for head, name in FIGURES.items()]
    speeds = table(("", *heads), [(name, *_cells(figures)) for name, figures in medians.items()])
    details = table(("", *DETAILS), [(name, *_details(figures)) for name, figures in medians.items()])
    return [*speeds, *ratios(found, FIGURES), "", *details, "", floor, *notes]


async def measure_round(system: System, size: Size) -> dict[str, float]:
    """Run the lower load, then the single turns, then the higher load.

    Raises:
        WorkerFailed: an answer was wrong, or a step or a post did not run exactly once.
    """
    os.sync()  # the writes that the previous system left behind
    async with deployed(system) as cluster:
        figures = await measure(cluster, turns=size.turns, single_turns=size.single_turns)
        earlier_posts = len((cluster.folder / POSTS).read_text().split())
        warm_up = await cluster.drive(turns=min(size.crowd_turns, CROWD), in_flight=CROWD, prefix="cw")
        crowded = await measure_rate(cluster, turns=size.crowd_turns, in_flight=CROWD, prefix="c")
        check_posts(cluster.folder, earlier_posts + len(warm_up) + size.crowd_turns)
    return figures | {f"crowd_{name}": value for name, value in crowded.items()}


def _is_time(name: str) -> bool:
    return "_ms" in name


def _cells(found: Mapping[str, Any]) -> list[str]:
    return [spread(found, name, 1 if _is_time(name) else 0) for name in FIGURES.values()]


def _details(found: Mapping[str, Any]) -> list[str]:
    latencies = [latency_cell(found, name) for name in ("step", "post")]
    return [*latencies, f"{found['memory_mb']:,.0f}", f"{found['disk_mb']:,.0f}"]
