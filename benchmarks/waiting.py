"""What many waiting tasks cost one replica, and how it takes many that are due together.

python -m benchmarks.waiting [--tasks 1000000] [--due 100000] [--seconds 70]

The archives are written directly, since a replica would take half an hour to run a million tasks up to their wait.
The tasks have 100 bytes of payload, and were submitted over the last five days. It needs Linux, for /proc.
"""

from __future__ import annotations

import asyncio
import os
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from itertools import starmap
from pathlib import Path
from typing import Any

import click

from actonce import LAN, Agent, Context
from actonce.core.archive import ArchiveRow
from actonce.lab.mesh import Mesh, Replica
from actonce.lab.processes import Network
from actonce.storage.archive_rows import Contents, make_row, task_key
from actonce_crdt import Claim, Record, Task, Waiting, pack_value
from benchmarks.large_archive import past_stamps, write_rows
from benchmarks.rivals.servers import cpu_s

CONNECTIONS = 32
LIMIT_S = 600.0
PAYLOAD = pack_value("x" * 100)

agent = Agent("waiting")


@agent.task("approve")
async def approve(ctx: Context, payload: str) -> Any:
    return await ctx.wait_for("approval", timeout="30d")


@agent.task("remind")
async def remind(ctx: Context, payload: str) -> int:
    return len(payload)


def alone(folder: str, target: str) -> Mesh:
    """One replica at default settings."""
    return Mesh(Path(folder), Network.local(1), target, {"PYTHONPATH": os.pathsep.join(sys.path)})


async def fill(replica: Replica, tasks: int, payload: str) -> None:
    """Submit the tasks, and return once all are unloaded."""
    numbers = iter(range(tasks))

    async def submit() -> None:
        wire = replica.new_wire()
        for number in numbers:
            body = {"kind": "approve", "key": f"order-{number}", "payload": payload}
            while (answer := await wire.ask("POST", "/submit", body, limit_s=LIMIT_S))[0] not in (200, 202):
                if answer[0] not in (429, 503) or answer[1].get("limit") in ("waiting", "disk"):
                    raise click.ClickException(f"task {number} was refused: {answer[1]}")
                await asyncio.sleep(1.0)
        wire.close()

    await asyncio.gather(*(submit() for _ in range(CONNECTIONS)))
    replica.wire.close()  # the replica may have closed it as idle
    while True:
        await asyncio.sleep(LAN.unload_after_s / 2)
        if (await replica.get("/status", LIMIT_S))["admission"]["open_tasks"]["used"] == 0:
            return


def resident_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def waiting_row(number: int, stamp: int) -> ArchiveRow:
    task = f"approve/order-{number}"
    since_ms = stamp >> 16
    condition = ("signal", "approval", 0, since_ms, since_ms + 30 * 86_400_000)
    records: list[Record] = [
        Task(key=task, stamp=stamp, author="a", kind="approve", payload=PAYLOAD),
        Claim(key=task, stamp=stamp + 1, author="a", epoch=1, incarnation=1),
        Waiting(task, stamp + 2, "a", task, required=True, epoch=1, conditions=(condition,), unloaded=True, needs=()),
    ]
    return make_row(task_key(task), Contents().with_stored(records))


def due_row(number: int, stamp: int) -> ArchiveRow:
    task = Task(key=f"remind/{number}", stamp=stamp, author="a", kind="remind", payload=PAYLOAD, not_before_ms=2)
    return make_row(task_key(task.key), Contents.of([task]))


@asynccontextmanager
async def holding(count: int, make: Callable[[int, int], ArchiveRow]) -> AsyncIterator[Mesh]:
    with tempfile.TemporaryDirectory() as folder:
        mesh = alone(folder, f"{__file__}:agent")
        (replica,) = mesh.replicas
        rows = starmap(make, enumerate(past_stamps(count)))
        write_rows(replica.data, rows, agent=agent.name, replica=replica.name)
        async with mesh:
            yield mesh


async def watch(replica: Replica, is_over: Callable[[Any], bool]) -> str:
    """Poll `/status` until `is_over`, and describe what the replica needed meanwhile."""
    pid = replica.child.pid
    began, cpu_before = time.monotonic(), cpu_s(pid)
    answers_ms, peak = [], 0
    while time.monotonic() < began + LIMIT_S:
        asked = time.monotonic()
        status = await replica.get("/status", LIMIT_S)
        answers_ms.append((time.monotonic() - asked) * 1000)
        peak = max(peak, resident_bytes(pid))
        await asyncio.sleep(0.1)
        if is_over(status):
            took_s = time.monotonic() - began
            answers_ms.sort()
            return (
                f"{status['tasks']['held']:,} wait and {status['tasks']['done']:,} are done after {took_s:.0f} s, "
                f"{(cpu_s(pid) - cpu_before) / took_s:.0%} of a core, at most {peak / 1e6:,.0f} MB; /status takes "
                f"{answers_ms[len(answers_ms) // 2]:.0f} ms at p50, {answers_ms[len(answers_ms) * 99 // 100]:.0f} at "
                f"p99, {answers_ms[-1]:.0f} at most"
            )
    raise click.ClickException(f"not over after {LIMIT_S:g} s: {status['tasks']}")


async def measure_waiting(tasks: int, seconds: float) -> None:
    async with holding(tasks, waiting_row) as mesh:
        (replica,) = mesh.replicas
        end = time.monotonic() + seconds
        click.echo(await watch(replica, lambda status: time.monotonic() >= end))
        replica.child.stop(LIMIT_S)
        began = time.monotonic()
        mesh.start(replica)
        await mesh.until_whole(LIMIT_S)
        click.echo(f"  restart: {time.monotonic() - began:.1f} s, {resident_bytes(replica.child.pid) / 1e6:.0f} MB")
        began = time.monotonic()
        approval = {"task": "approve/order-0", "name": "approval", "value": True}
        await replica.wire.ask("POST", "/signal", approval, limit_s=LIMIT_S)
        status, answer = await replica.wire.ask("GET", "/result/approve/order-0?wait=60", limit_s=LIMIT_S)
        if status != 200 or answer["result"] is not True:
            raise click.ClickException(f"the signal did not end its task: {answer}")
        click.echo(f"  from a signal to its task's result: {(time.monotonic() - began) * 1000:.0f} ms")


async def measure_due(tasks: int) -> None:
    async with holding(tasks, due_row) as mesh:
        click.echo(await watch(mesh.replicas[0], lambda status: status["tasks"]["done"] == tasks))


@click.command()
@click.option("--tasks", type=click.IntRange(min=1), default=1_000_000, show_default=True)
@click.option("--due", type=click.IntRange(min=1), default=100_000, show_default=True)
@click.option("--seconds", type=click.FloatRange(min=0.1), default=70.0, show_default=True, help="Of idle time.")
def main(tasks: int, due: int, seconds: float) -> None:
    """Measure one waiting task, many of them, and many that are due."""
    asyncio.run(measure_waiting(1, min(seconds, 5.0)))
    asyncio.run(measure_waiting(tasks, seconds))
    asyncio.run(measure_due(due))


if __name__ == "__main__":
    main()
