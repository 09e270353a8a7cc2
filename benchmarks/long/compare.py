"""The tables of a long chat and a long tool loop: every system at one size, and at ten times that."""

from __future__ import annotations

import asyncio
import os
import statistics
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace

import httpx

from actonce.lab.bench.pool import WorkerFailed
from actonce.lab.bench.speed import spreads
from benchmarks.long.clients import ActonceClient, Client, DbosClient, RestateClient
from benchmarks.long.workload import message, model, tool
from benchmarks.tables import ratios, spread, table
from benchmarks.turns import systems as of_turns
from benchmarks.turns.compare import Say, find_installed
from benchmarks.turns.systems import System, deployed

SIZES = (30, 300)
WARM_UP = 5
REQUEST_LIMIT_S = 300.0
CLIENTS: dict[str, type[Client]] = {"actonce": ActonceClient, "dbos": DbosClient, "restate": RestateClient}
SYSTEMS = tuple(
    replace(system, module=f"benchmarks.long.{system.key}_worker")
    for system in of_turns.SYSTEMS
    if system.key in CLIENTS
)


async def hold_chat(client: Client, name: str, turns: int) -> float:
    """Send the whole history with each new message. Returns the seconds spent waiting for the answers."""
    messages = []
    waited_s = 0.0
    for number in range(turns):
        key = f"{name}-{number}"
        messages.append(message("user", key))
        began = time.perf_counter()
        answer = await client.reply(name, key, messages)
        waited_s += time.perf_counter() - began
        messages.append(await model(messages))
        if answer != messages[-1]["content"]:
            raise WorkerFailed(f"turn {key} got a wrong answer")
    return waited_s


async def run_loop(client: Client, name: str, rounds: int) -> float:
    """Ask for one task with so many tool calls. Returns the seconds spent waiting for its result."""
    messages = [message("user", name)]
    began = time.perf_counter()
    result = await client.loop(name, rounds, messages)
    waited_s = time.perf_counter() - began
    for _ in range(rounds):
        call = await model(messages)
        messages += [call, await tool(call)]
    if result != messages[-1]["content"]:
        raise WorkerFailed(f"the loop {name} got a wrong result")
    return waited_s


@dataclass(frozen=True, slots=True)
class Shape:
    """One kind of long work."""

    unit: str
    run: Callable[[Client, str, int], Awaitable[float]]


CHAT = Shape("turn", hold_chat)
LOOP = Shape("round", run_loop)


def compare(shape: Shape, systems: Sequence[System], *, sizes: Sequence[int], runs: int, say: Say) -> list[str]:
    """Each figure comes from a fresh deployment. Every other run reverses the order of the systems."""
    installed, notes = find_installed(systems)
    cases = [(size, system) for size in sizes for system in installed]
    found: dict[tuple[int, System], list[dict[str, float]]] = {case: [] for case in cases}
    for run in range(runs):
        for size, system in reversed(cases) if run % 2 else cases:
            found[size, system].append(asyncio.run(_measure(shape, system, size)))
            say(f"{size} {shape.unit}s, run {run + 1}: {system.name}: {found[size, system][-1]['ms']:.1f} ms each")
    rows = [(str(size), system.name, *_cells(figures)) for (size, system), figures in found.items()]
    heads = (f"{shape.unit}s", "", f"a {shape.unit}, ms", f"CPU a {shape.unit}, ms", "memory, MB", "added disk, MB")
    lines = table(heads, rows)
    figures = {f"time a {shape.unit}": "ms", f"CPU a {shape.unit}": "cpu_ms"}
    for size in sizes:
        lines += ratios({system.name: found[size, system] for system in installed}, figures, f"{size} {shape.unit}s")
    slowdowns = [
        f"- {system.name}, the last tenth of {size} rounds over the first: {spread(spreads(samples), 'slowdown', 2)}"
        for (size, system), samples in found.items()
        if "slowdown" in samples[0]
    ]
    return [*lines, "", *slowdowns, *notes]


async def _measure(shape: Shape, system: System, size: int) -> dict[str, float]:
    os.sync()  # the writes that the previous system left behind
    async with deployed(system) as deployment, httpx.AsyncClient(timeout=REQUEST_LIMIT_S, trust_env=False) as http:
        client = CLIENTS[system.key](deployment, http)
        await shape.run(client, "warm", WARM_UP)
        await deployment.take_timings()
        disk_bytes = deployment.disk_bytes()
        before = await deployment.usage()
        waited_s = await shape.run(client, "long", size)
        after = await deployment.usage()
        figures = {
            "ms": waited_s / size * 1000,
            "cpu_ms": (after["cpu_s"] - before["cpu_s"]) / size * 1000,
            "memory_mb": after["memory_bytes"] / 1e6,
            "disk_mb": (deployment.disk_bytes() - disk_bytes) / 1e6,
        }
        if rounds_s := (await deployment.take_timings()).get("round"):
            figures["slowdown"] = slowdown(rounds_s)
        return figures


def slowdown(rounds_s: Sequence[float]) -> float:
    """The median time of the last tenth of the rounds, over that of the first tenth."""
    tenth = max(1, len(rounds_s) // 10)
    return statistics.median(rounds_s[-tenth:]) / statistics.median(rounds_s[:tenth])


def _cells(figures: Sequence[dict[str, float]]) -> list[str]:
    found = spreads(figures)
    return [
        spread(found, "ms", 1),
        spread(found, "cpu_ms", 1),
        f"{found['memory_mb']:,.0f}",
        f"{found['disk_mb']:,.1f}",
    ]
