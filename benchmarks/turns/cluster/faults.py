"""The pause, and what is done twice or never, when one of three nodes is killed or cut off."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from actonce.lab.bench.speed import spreads
from actonce.lab.bench.turns.measure import IN_FLIGHT
from actonce.lab.bench.turns.workload import make_payload
from actonce.lab.wire import Wire
from benchmarks.rivals.servers import Missing
from benchmarks.tables import ratios, spread, table
from benchmarks.turns.cluster import cut
from benchmarks.turns.cluster.systems import Cluster, ClusterSystem, started
from benchmarks.turns.cluster.workload import (
    DEDUPLICATING,
    PLAIN,
    SINKS,
    SKIPPING_KIND,
    count_posts,
    count_repeated_steps,
)
from benchmarks.turns.compare import Say, find_installed
from benchmarks.turns.systems import WORKERS, System

KILLED, CUT_OFF = FAULTS = ("killed", "cut off")
REQUEST_LIMIT_S = 2.0
"""After this the client asks the other survivor, so that it does not wait for a request that went to the lost node."""
PAUSES = {
    "slowest new turn": "new_s",
    "slowest open turn, plain sink": f"{PLAIN}_s",
    "deduplicating sink": f"{DEDUPLICATING}_s",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Load:
    """Turns arrive at a fixed rate, whether or not earlier ones are done. They post to each sink in turn."""

    rate: float = 30.0
    post_s: float = 0.5
    before_s: float = 1.5
    """From the first turn to the fault."""
    after_s: float = 2.0
    """From the fault to the last turn."""
    settle_s: float = 3.0
    """From the last answer, which ends a cut, until the posts are counted."""


@dataclass(frozen=True, slots=True)
class Turn:
    key: str
    sink: str
    began: float
    ended: float


def compare(systems: Sequence[System], *, runs: int, say: Say) -> list[str]:
    """The systems that have three nodes alternate, and each run takes another node. Counts are sums over all runs."""
    installed, notes = find_installed([one for one in systems if isinstance(one, ClusterSystem) and one.nodes > 1])
    notes.append("- All timeouts are the defaults. Actonce's deduplicating sink declares `dedupe_concurrent=True`.")
    rows: list[Sequence[str]] = []
    compared: list[str] = []
    for fault in FAULTS:
        found: dict[str, list[dict[str, float]]] = {system.name: [] for system in installed}
        try:
            for run in range(runs):
                for system in reversed(installed) if run % 2 else installed:
                    say(f"{fault}, run {run + 1}: {system.name}")
                    found[system.name].append(asyncio.run(measure(system, fault, run % WORKERS, Load())))
        except Missing as error:
            notes.append(f"- No node was {fault}: {error}.")
            continue
        rows += [(fault, name, *_cells(figures)) for name, figures in found.items()]
        compared += ratios(found, PAUSES, f"node {fault}")
    posts = ("posts doubled / missing, plain sink", "deduplicating sink")
    heads = ("node", "", *(f"{head}, s" for head in PAUSES), *posts, "steps repeated", "turns")
    return [*table(heads, rows), *compared, "", *notes]


async def measure(system: System, fault: str, victim: int, load: Load) -> dict[str, float]:
    """Run turns across one fault of the node with this number.

    Raises:
        WorkerFailed: a turn got a wrong answer, or none.
        Missing: this machine cannot cut a node off.
    """
    with ExitStack() as firewall:
        if fault == CUT_OFF:
            firewall.enter_context(cut.marking())
        async with started(system, post_s=load.post_s, cuttable=victim if fault == CUT_OFF else None) as cluster:
            await cluster.drive(turns=IN_FLIGHT, in_flight=IN_FLIGHT, prefix="w")
            survivors = [port for node, port in enumerate(cluster.client_ports) if node != victim]
            with ExitStack() as partition:
                sending = asyncio.create_task(_send_turns(cluster, survivors, load))
                await asyncio.sleep(load.before_s)
                if fault == CUT_OFF:
                    partition.enter_context(cut.dropping(cluster.peer_ports))
                else:
                    cluster.nodes[victim].kill()
                fault_at = time.monotonic()
                turns = await sending
            await asyncio.sleep(load.settle_s)
            return summarize(cluster.folder, turns, fault_at)


async def _send_turns(cluster: Cluster, ports: Sequence[int], load: Load) -> list[Turn]:
    async def send(number: int) -> Turn:
        await asyncio.sleep(number / load.rate)
        key, sink = f"t{number}", SINKS[number % len(SINKS)]
        payload = make_payload(key) | {"sink": sink}
        if sink == PLAIN:
            payload["kind"] = SKIPPING_KIND
        wires = [Wire(port) for port in random.sample(ports, len(ports))]
        began = time.monotonic()
        try:
            await cluster.run_turn(wires, payload, REQUEST_LIMIT_S)
        finally:
            for wire in wires:
                wire.close()
        return Turn(key, sink, began, time.monotonic())

    return await asyncio.gather(*map(send, range(round((load.before_s + load.after_s) * load.rate))))


def summarize(folder: Path, turns: Sequence[Turn], fault_at: float) -> dict[str, float]:
    """The figures of one run. A new turn is timed from its request, and one that was open from the fault."""
    figures = {
        "turns": len(turns),
        "new_s": max((turn.ended - turn.began for turn in turns if turn.began >= fault_at), default=0),
        "repeated_steps": count_repeated_steps(folder),
    }
    for sink in SINKS:
        own = [turn for turn in turns if turn.sink == sink]
        waits_s = (turn.ended - fault_at for turn in own if turn.began < fault_at < turn.ended)
        figures[f"{sink}_s"] = max(waits_s, default=0)
        figures[f"{sink}_doubled"], figures[f"{sink}_missing"] = count_posts(folder, sink, [turn.key for turn in own])
    return figures


def _cells(runs: Sequence[dict[str, float]]) -> list[str]:
    def total(name: str) -> str:
        return f"{sum(run[name] for run in runs):,.0f}"

    return [
        *(spread(spreads(runs), name, 1) for name in PAUSES.values()),
        *(f"{total(f'{sink}_doubled')} / {total(f'{sink}_missing')}" for sink in SINKS),
        total("repeated_steps"),
        total("turns"),
    ]
