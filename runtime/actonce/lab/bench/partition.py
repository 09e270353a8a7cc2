"""Healing on real processes: the last replica is reached only through proxies, which hold bytes or drop packets.

Two sides, then: the last replica and the others. The time runs from the moment when the proxies let go to the first
moment when the same digest stands at all replicas; each looks every 2 ms, on one clock. The limit counts half of a bare
round trip through such a proxy; the transfer is charged as if it took no time on loopback.
"""

from __future__ import annotations

import asyncio
import random
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from actonce.core.settings import LAN
from actonce.lab.bench.figures import rank
from actonce.lab.bench.floor import Missing, measure_missing
from actonce.lab.bench.healing import Healed, count_delayed
from actonce.lab.bench.holdings import most_bytes_lacking
from actonce.lab.bench.meter import Traffic
from actonce.lab.bench.plain_sync import measure_plain_sync
from actonce.lab.bench.pool import WorkerFailed, WorkerPool
from actonce.lab.bench.shapes import outlasts
from actonce.lab.bench.workload import check_memory, task_of
from actonce.lab.processes import Proxy
from actonce.model.agent import GuardName
from actonce_crdt import Document

IDLE_S = 2.0
WHOLE_S = 2.0
BEFORE_S = 0.5
REST_S = 1.5
ENTRIES_A_TASK = 3
HEAL_S = 60.0
QUIET_S = 60.0
ECHOES = 200
POLL_INTERVAL_S = 0.05
SPREAD_S = 1.0
"""A cut that drops lasts up to this much longer, so that heals fall at different points between retransmissions."""


@dataclass(frozen=True, slots=True)
class Real:
    """The parameters of one heal of real processes. Times are in seconds."""

    replicas: int = 3
    partition_s: float = 8.0
    rate: float = 20.0
    """Tasks a second."""
    entries: int = 0
    """Further entries that each side writes while it is alone, by doing tasks that do nothing."""
    to_all: bool = True
    """Each task is submitted at all replicas; else at one, in turn."""
    drop: bool = False
    """The cut drops packets; else it holds bytes."""
    guarded: bool = False
    """Tasks have the guard "majority"."""


async def run_real(number: int, setup: Real) -> Healed:
    """Start a mesh, cut it, heal it, end it.

    Raises:
        ActonceError: a process ended on its own, or the mesh fell apart for good.
    """
    with tempfile.TemporaryDirectory(prefix="actonce-convergence-") as folder:
        guard: GuardName = "majority" if setup.guarded else "available"
        async with WorkerPool(Path(folder), setup.replicas, cuttable=True, guard=guard) as pool:
            return await Partition(pool, setup).heal(number)


class Partition:
    """One mesh that is partitioned and healed once."""

    def __init__(self, pool: WorkerPool, setup: Real) -> None:
        self._crew = pool
        self._setup = setup
        self._cut_s = setup.partition_s
        self._over: set[str] = set()
        """Tasks that every replica knew to be over when the cut began."""
        self._knowing: Counter[str] = Counter()
        """Of each task, how many sides knew it when the cut ended."""

    async def heal(self, number: int) -> Healed:
        pool = self._crew
        before = await self._traffic()
        await asyncio.sleep(IDLE_S)
        idle = await self._traffic()
        known = await pool.workers[0].send("size")
        tasks = await self._work_whole()
        whole = await self._traffic()
        facts = await pool.workers[0].send("size") - known
        at_heal = await self._work_apart(number)
        missing = await self._missing()
        holdings = await self._holdings()
        round_trip_s = await measure_round_trip()
        healing = await self._traffic()
        heal_s, healed = await self._heal()
        states = await self._quiet()
        submitted = {task for tasks in await pool.all("rest") for task in tasks}
        posted = Counter(key.partition("/")[2] for key in pool.posts.read_text().split())  # without the agent's name
        done = set.intersection(*({task for task, over in state.items() if over} for state in states))
        delayed, delayed_everywhere = count_delayed(at_heal, states[0])
        links = len(pool.workers) * (len(pool.workers) - 1) / 2
        others = len(pool.workers) - 1
        idle_s = idle.at - before.at
        beats = (idle.size - before.size) / idle_s
        plain = measure_plain_sync(holdings)
        return Healed(
            seed=number,
            network_s=heal_s,
            cpu_s=0.0,
            trips_s=round_trip_s / 2,
            transfer_s=0.0,
            apply_s=missing.apply_s,
            missing_entries=missing.entries,
            missing_bytes=max(missing.size, most_bytes_lacking(holdings)),
            idle_bytes_per_s=beats / links,
            idle_messages_per_s=(idle.messages - before.messages) / idle_s / links,
            bytes_per_task=max(0.0, whole.size - idle.size - beats * (whole.at - idle.at)) / others / max(1, tasks),
            facts_per_task=facts / max(1, tasks),
            heal_bytes=(healed.size - healing.size) / links,
            heal_messages=(healed.messages - healing.messages) / links,
            tasks=len(submitted),
            doubled=sum(times - 1 for times in posted.values()),
            doubled_bound=self._bound(posted),
            lost=len(submitted - done | submitted - {task_of(key) for key in posted}),
            delayed=delayed,
            delayed_everywhere=delayed_everywhere,
            refused=sum(one["refused"] for one in await pool.all("facts")),
            problems=tuple(check_memory(await pool.all("memory"), {task_of(key) for key in posted})),
            pycrdt_network_s=round_trip_s,
            pycrdt_cpu_s=plain.cpu_s,
            pycrdt_bytes=sum(plain.sent),
        )

    async def _traffic(self) -> Traffic:
        facts = await self._crew.all("facts")
        messages, size = (sum(one["sent"][part] for one in facts) for part in (0, 1))
        return Traffic(time.monotonic(), messages, size)

    async def _quiet(self) -> list[dict[str, bool]]:
        """The tasks that each replica knows, once all agree and nothing is open."""

        def quiet(facts: Sequence[dict[str, Any]]) -> bool:
            return len({one["digest"] for one in facts}) == 1 and not any(one["open"] for one in facts)

        await self._crew.until_facts("finish everything", quiet, QUIET_S)
        states: list[dict[str, bool]] = await self._crew.all("tasks")
        return states

    async def _start_load(self, prefix: str) -> None:
        workers = self._crew.workers
        shares = [{} if self._setup.to_all else {"first": index, "step": len(workers)} for index in range(len(workers))]
        loads = zip(workers, shares, strict=True)
        await asyncio.gather(*(one.send("load", rate=self._setup.rate, prefix=prefix, **share) for one, share in loads))

    async def _work_whole(self) -> int:
        await self._start_load("w")
        await asyncio.sleep(WHOLE_S)
        submitted = await self._crew.all("rest")
        await self._quiet()
        return len({task for tasks in submitted for task in tasks})

    async def _work_apart(self, seed: int) -> list[dict[str, bool]]:
        """Cut the mesh under load. Returns the tasks that each replica knows at the end, and whether they are over."""
        pool = self._crew
        setup = self._setup
        await self._start_load("c")
        await asyncio.sleep(BEFORE_S)
        states: list[dict[str, bool]] = await pool.all("tasks")
        self._over = set.intersection(*({task for task, over in state.items() if over} for state in states))
        self._cut_s += random.Random(seed).uniform(0, SPREAD_S) if setup.drop else 0.0
        ends = time.monotonic() + self._cut_s
        pool.network.cut(drop=setup.drop)
        await asyncio.sleep(max(setup.partition_s - REST_S, setup.partition_s / 2))
        await pool.all("rest")
        await self._diverge()
        if setup.entries:
            sides = (pool.workers[0], pool.workers[-1])
            tasks = setup.entries // ENTRIES_A_TASK
            await asyncio.gather(*(worker.send("flood", tasks=tasks, prefix="filled") for worker in sides))
            await pool.until_facts("fill up", lambda facts: not (facts[0]["open"] or facts[-1]["open"]), QUIET_S)
            await asyncio.sleep(REST_S)
        await asyncio.sleep(max(0.0, ends - time.monotonic()))
        states = await pool.all("tasks")
        self._knowing.update(set().union(*states[:-1]))
        self._knowing.update(set(states[-1]))
        return states

    async def _diverge(self) -> None:
        """Leave something to heal, even if a short cut has held only the acknowledgement that each load waited for."""
        pool = self._crew
        if len({one["digest"] for one in await pool.all("facts")}) == 1:
            await self._start_load("d")
            await pool.until_facts("differ", lambda facts: len({one["digest"] for one in facts}) > 1, HEAL_S)
            await pool.all("rest")

    async def _missing(self) -> Missing:
        documents = []
        for number, worker in enumerate((self._crew.workers[0], self._crew.workers[-1])):
            file = self._crew.folder / f"document-{worker.name}"
            await worker.send("dump", file=str(file))
            documents.append(Document("bench", number + 1))
            documents[-1].integrate(file.read_bytes())
        return measure_missing(documents)

    async def _holdings(self) -> list[set[bytes]]:
        """The entries of one replica on each side."""
        holdings = []
        for worker in (self._crew.workers[0], self._crew.workers[-1]):
            file = self._crew.folder / f"entries-{worker.name}"
            await worker.send("entries", file=str(file))
            holdings.append({bytes.fromhex(line) for line in file.read_text().split()})
        return holdings

    async def _heal(self) -> tuple[float, Traffic]:
        """(seconds from the heal to equal digests, traffic by then)."""
        pool = self._crew
        await pool.all("watch")
        await asyncio.sleep(POLL_INTERVAL_S)
        healed_at = time.monotonic()
        pool.network.heal()
        await pool.until_facts("agree", lambda facts: len({one["digest"] for one in facts}) == 1, HEAL_S)
        traffic = await self._traffic()
        await self._quiet()  # what changes while all are asked must not hide that they agree
        return equal_from([tuple(seen) for seen in await pool.all("seen")], healed_at) - healed_at, traffic

    def _bound(self, posted: Counter[str]) -> int:
        """See `actonce.lab.bench.convergence`: a post more for each further side that knew a task that was not over."""
        silence_s = self._cut_s + (SPREAD_S if self._setup.drop else 0.0)  # a link may take as long to carry again
        if self._setup.guarded or not outlasts(LAN, silence_s):
            return 0
        tasks = map(task_of, posted)
        return sum(max(0, self._knowing[task] - 1) for task in tasks if task not in self._over)


def equal_from(seen: Sequence[Sequence[tuple[float, str]]], since: float) -> float:
    """When the digests of all replicas were equal for the first time, at or after `since`.

    `seen` are for each replica the moments at which it was first seen with a digest, in order.

    Raises:
        WorkerFailed: never.
    """
    events = sorted((at, number, digest) for number, one in enumerate(seen) for at, digest in one)
    now: dict[int, str] = {}
    for index, (at, number, digest) in enumerate(events):
        now[number] = digest
        latest = index + 1 == len(events) or events[index + 1][0] > since
        if latest and len(now) == len(seen) and len(set(now.values())) == 1:
            return max(at, since)
    raise WorkerFailed("the replicas were never seen with equal digests")


async def measure_round_trip() -> float:
    """The median of bare round trips of a byte through a proxy on this host, in seconds."""

    async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(64):
            writer.write(data)
        writer.close()

    server = await asyncio.start_server(echo, "127.0.0.1", 0)
    proxy = Proxy(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
    reader, writer = await asyncio.open_connection("127.0.0.1", await proxy.start())
    took = []
    for _ in range(ECHOES):
        began = time.perf_counter()
        writer.write(b"x")
        await reader.readexactly(1)
        took.append(time.perf_counter() - began)
    writer.close()
    await proxy.stop()
    server.close()
    return rank(took, 0.5)
