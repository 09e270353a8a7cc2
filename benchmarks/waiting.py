"""The CPU time and memory of a replica that holds many waiting tasks.

python -m benchmarks.waiting [--tasks 100000] [--seconds 120] [--payload-bytes 100]

It starts `actonce run` at default settings and submits tasks that wait for an approval with a timeout. It measures the
idle process before and after, and again after a restart. It needs Linux, for /proc.
"""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import click

from actonce import LAN, Agent, Context
from actonce.lab.demo.wire import Unreached, Wire

CONNECTIONS = 32
LIMIT_S = 600.0

agent = Agent("waiting")


@agent.task("approve")
async def approve(ctx: Context, payload: str) -> Any:
    return await ctx.wait_for("approval", timeout="30d")


@contextmanager
def replica(data: str, port: int, target: str = f"{__file__}:agent") -> Iterator[int]:
    """Run a replica, and yield its process id."""
    options = ["--name", "a", "--new", "--data", data, "--listen", f"127.0.0.1:{port}"]
    command = [sys.executable, "-m", "actonce", "run", target, *options]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            yield process.pid
        finally:
            process.terminate()


async def ask(port: int, method: str, path: str, body: object = None) -> tuple[int, Any]:
    wire = Wire(port)
    try:
        return await wire.ask(method, path, body, limit_s=LIMIT_S)
    finally:
        wire.close()


async def until_ready(port: int) -> None:
    async with asyncio.timeout(LIMIT_S):
        while True:
            with suppress(Unreached):
                if (await ask(port, "GET", "/readyz"))[0] == 200:
                    return
            await asyncio.sleep(0.1)


async def fill(port: int, tasks: int, payload: str) -> None:
    """Submit the tasks, and return once all are unloaded."""
    numbers = iter(range(tasks))

    async def submit() -> None:
        wire = Wire(port)
        for number in numbers:
            body = {"kind": "approve", "key": f"order-{number}", "payload": payload}
            while (answer := await wire.ask("POST", "/submit", body, limit_s=LIMIT_S))[0] not in (200, 202):
                if answer[0] not in (429, 503) or answer[1].get("limit") in ("waiting", "disk"):
                    raise click.ClickException(f"task {number} was refused: {answer[1]}")
                await asyncio.sleep(1.0)
        wire.close()

    await asyncio.gather(*(submit() for _ in range(CONNECTIONS)))
    while True:
        await asyncio.sleep(LAN.unload_after_s / 2)
        if (await ask(port, "GET", "/status"))[1]["admission"]["open_tasks"]["used"] == 0:
            return


def cpu_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def resident_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


async def report_idle(label: str, pid: int, port: int, seconds: float) -> None:
    await asyncio.sleep(seconds / 4)  # for the last compaction
    before = cpu_s(pid)
    await asyncio.sleep(seconds)
    share = (cpu_s(pid) - before) / seconds
    resident = resident_bytes(pid)
    status = (await ask(port, "GET", "/status"))[1]
    document, waiting = (status["admission"][name]["used"] / 2**20 for name in ("document", "waiting"))
    click.echo(
        f"{label}: {status['tasks']['held']:,} tasks wait, {share:.1%} of a core, {resident / 1e6:,.0f} MB resident, "
        f"document {document:.1f} MiB, waiting rows {waiting:.1f} MiB"
    )


async def measure(tasks: int, seconds: float, payload: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    with tempfile.TemporaryDirectory() as data:
        with replica(data, port) as pid:
            await until_ready(port)
            await report_idle("empty", pid, port, seconds / 4)
            await fill(port, tasks, payload)
            await report_idle("filled", pid, port, seconds)
        began = time.monotonic()
        with replica(data, port) as pid:
            await until_ready(port)
            click.echo(f"restart: {time.monotonic() - began:.1f} s")
            await report_idle("restarted", pid, port, seconds / 4)
            began = time.monotonic()
            await ask(port, "POST", "/signal", {"task": "approve/order-0", "name": "approval", "value": True})
            status, answer = await ask(port, "GET", "/result/approve/order-0?wait=60")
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
