"""The time of a turn when the three nodes are apart: on even links, with a far node, and as a node falls silent."""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, replace

from actonce.lab.bench.pool import WorkerFailed
from actonce.lab.bench.speed import percentiles, spreads
from actonce.lab.bench.turns.measure import IN_FLIGHT
from actonce.lab.bench.turns.workload import make_payload
from actonce.lab.wire import Wire
from benchmarks.tables import ratios, spread, table
from benchmarks.turns.cluster.cut import require_firewall
from benchmarks.turns.cluster.faults import REQUEST_LIMIT_S
from benchmarks.turns.cluster.links import Links
from benchmarks.turns.cluster.systems import (
    GUARDED,
    RESTATE_CLUSTER,
    Cluster,
    ClusterSystem,
    RestateCluster,
    started,
)
from benchmarks.turns.cluster.workload import DEDUPLICATING, count_posts, count_repeated_steps
from benchmarks.turns.compare import Say, find_installed
from benchmarks.turns.systems import WORKERS, System

SYSTEMS = (GUARDED, RESTATE_CLUSTER, replace(GUARDED, name="Actonce, `may_lag`", may_lag=True))
NEAR_S, FAR_S = 0.020, 0.150
"""Round trips."""
THIRD = 2
"""The node that is far or silent. The client asks node 0."""
SHARE_BEFORE_SILENCE = 1 / 8
"""Of the turns. A node that falls silent with open turns costs more than an idle one."""
ROLES = {"only votes": True, "works": False}
"""What the third node does, and whether that makes it a witness."""
FIGURES = {f"{case}, {rank}": f"{case}_{rank}_ms" for case in ("even", "far", "silent") for rank in ("p50", "p99")}


@dataclass(frozen=True, slots=True, kw_only=True)
class Load:
    """Turns arrive at a fixed rate, so a pause counts against all who would have waited."""

    rate: float = 10.0
    turns: int = 100
    """In each case."""
    settle_s: float = 3.0
    """After a change of the links, for the nodes to measure them."""


def compare(systems: Sequence[System], *, runs: int, say: Say, load: Load) -> list[str]:
    """Measure each system with both roles of its third node. The systems alternate.

    Raises:
        Missing: this machine cannot delay the links.
    """
    require_firewall()
    installed, notes = find_installed(systems)
    rows: list[Sequence[str]] = []
    compared: list[str] = []
    for role, has_witness in ROLES.items():
        found: dict[str, list[dict[str, float]]] = {system.name: [] for system in installed}
        for run in range(runs):
            for system in reversed(installed) if run % 2 else installed:
                assert isinstance(system, ClusterSystem)
                say(f"distance, the third node {role}, run {run + 1}: {system.name}")
                found[system.name].append(asyncio.run(measure(replace(system, has_witness=has_witness), load)))
        rows += [(role, name, *_cells(spreads(figures))) for name, figures in found.items()]
        if theirs := found.pop(RESTATE_CLUSTER.name, None):
            for name, ours in found.items():
                compared += ratios({name: ours, RESTATE_CLUSTER.name: theirs}, FIGURES, f"the third node {role}")
    heads = ("the third node", "", *(f"{head} ms" for head in FIGURES), "partitions led by each node")
    return [*table(heads, rows), *compared, "", *notes]


async def measure(system: System, load: Load) -> dict[str, float]:
    """Run the three cases, one after another, on one cluster.

    Raises:
        WorkerFailed: a turn got a wrong answer or none, or a post is doubled or missing.
    """
    links = Links([NEAR_S] * WORKERS)
    async with started(system, links=links) as cluster:
        await cluster.drive(turns=IN_FLIGHT, in_flight=IN_FLIGHT, prefix="w")
        took_s = {"even": await time_turns(cluster, "even", load)}

        links.round_trips_s[THIRD] = FAR_S
        await asyncio.sleep(load.settle_s)
        took_s["far"] = await time_turns(cluster, "far", load)
        leaders = cluster.count_leaders() if isinstance(cluster, RestateCluster) else []
        if repeated := count_repeated_steps(cluster.folder):
            raise WorkerFailed(f"{system.name} repeated {repeated} steps without a fault")

        links.round_trips_s[THIRD] = NEAR_S
        await asyncio.sleep(load.settle_s)
        before_s = SHARE_BEFORE_SILENCE * load.turns / load.rate
        asyncio.get_running_loop().call_later(before_s, cluster.nodes[THIRD].signal, signal.SIGSTOP)
        try:
            took_s["silent"] = await time_turns(cluster, "silent", load)
        finally:
            cluster.nodes[THIRD].kill()
    return percentiles(took_s) | {f"leaders_{node}": count for node, count in enumerate(leaders)}


async def time_turns(cluster: Cluster, prefix: str, load: Load) -> list[float]:
    """Return the seconds from the moment at which each turn was due until its answer. Raises as `measure` does."""
    keys = [f"{prefix}{number}" for number in range(load.turns)]
    began = time.monotonic()

    async def send(key: str, due: float) -> float:
        await asyncio.sleep(due - time.monotonic())
        with closing(Wire(cluster.client_ports[0])) as wire:
            await cluster.run_turn([wire], make_payload(key) | {"sink": DEDUPLICATING}, REQUEST_LIMIT_S)
        return time.monotonic() - due

    took_s = await asyncio.gather(*(send(key, began + number / load.rate) for number, key in enumerate(keys)))
    doubled, missing = count_posts(cluster.folder, DEDUPLICATING, keys)
    if doubled or missing:
        raise WorkerFailed(f"{doubled} posts were doubled, and {missing} are missing")
    return took_s


def _cells(found: Mapping[str, float]) -> list[str]:
    leaders = [f"{count:.0f}" for name, count in found.items() if name.startswith("leaders_")]
    return [*(spread(found, name) for name in FIGURES.values()), " / ".join(leaders) or "-"]
