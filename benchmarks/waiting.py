"""The CPU time and memory of a replica that holds many waiting tasks.

python -m benchmarks.waiting [--tasks 100000] [--seconds 120] [--payload-bytes 100]

It starts `actonce run` at default settings and submits tasks that wait for an approval with a timeout. It measures the
idle process before and after, and again after a restart. It needs Linux, for /proc.
"""

from __future__ import annotations

import asyncio
import os
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import click

from actonce import LAN, Agent, Context
from actonce.lab.mesh import Mesh, Replica
from actonce.lab.processes import Network
from benchmarks.rivals.servers import cpu_s

CONNECTIONS = 32
LIMIT_S = 600.0

agent = Agent("waiting")


@agent.task("approve")
async def approve(ctx: Context, payload: str) -> Any:
    return await ctx.wait_for("approval", timeout="30d")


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


async def report_idle(label: str, replica: Replica, seconds: float) -> None:
    pid = replica.child.pid
    replica.wire.close()  # or the replica closes it as idle
    await asyncio.sleep(seconds / 4)  # for the last compaction
    before = cpu_s(pid)
    await asyncio.sleep(seconds)
    share = (cpu_s(pid) - before) / seconds
    resident = resident_bytes(pid)
    status = await replica.get("/status", LIMIT_S)
    document, waiting = (status["admission"][name]["used"] / 2**20 for name in ("document", "waiting"))
    click.echo(
        f"{label}: {status['tasks']['held']:,} tasks wait, {share:.1%} of a core, {resident / 1e6:,.0f} MB resident, "
        f"document {document:.1f} MiB, waiting rows {waiting:.1f} MiB"
    )


async def measure(tasks: int, seconds: float, payload: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        async with alone(folder, f"{__file__}:agent") as mesh:
            (replica,) = mesh.replicas
            await report_idle("empty", replica, seconds / 4)
            await fill(replica, tasks, payload)
            await report_idle("filled", replica, seconds)
            replica.child.stop(LIMIT_S)
            began = time.monotonic()
            mesh.start(replica)
            await mesh.until_whole(LIMIT_S)
            click.echo(f"restart: {time.monotonic() - began:.1f} s")
            await report_idle("restarted", replica, seconds / 4)
            began = time.monotonic()
            approval = {"task": "approve/order-0", "name": "approval", "value": True}
            await replica.wire.ask("POST", "/signal", approval, limit_s=LIMIT_S)
            status, answer = await replica.wire.ask("GET", "/result/approve/order-0?wait=60", limit_s=LIMIT_S)
            if status != 200 or answer["result"] is not True:
                raise click.ClickException(f"the signal did not end its task: {answer}")
            click.echo(f"from a signal to its task's result: {(time.monotonic() - began) * 1000:.0f} ms")


@click.command()
@click.option("--tasks", type=click.IntRange(min=1), default=100_000, show_default=True)
@click.option("--seconds", type=click.FloatRange(min=0.1), default=120.0, show_default=True, help="Of idle time.")
@click.option("--payload-bytes", type=click.IntRange(min=0), default=100, show_default=True)
def main(tasks: int, seconds: float, payload_bytes: int) -> None:
    """Measure what waiting tasks cost one replica."""
    asyncio.run(measure(tasks, seconds, "x" * payload_bytes))


if __name__ == "__main__":
    main()
