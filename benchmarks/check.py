"""The time that `actonce check` takes for many open tasks.

python -m benchmarks.check [--tasks 10000] [--runs 3]

It starts `actonce run` at default settings. Each task makes a step and a post, and then waits for a signal. The time is
that of the whole command, with its start and the copy of the data.
"""

from __future__ import annotations

import asyncio
import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from typing import Any

import click

from actonce import Agent, CallableSink, Context
from benchmarks.waiting import fill, replica, until_ready


async def discard(body: Any, key: str) -> None:
    pass


agent = Agent("check")
agent.sink("desk", CallableSink(discard))


@agent.task("approve")
async def approve(ctx: Context, payload: str) -> Any:
    draft = await ctx.step("draft", str.upper, payload)
    await ctx.post("desk", draft)
    return await ctx.wait_for("approval", timeout="30d")


@click.command()
@click.option("--tasks", default=10_000)
@click.option("--runs", default=3)
def main(tasks: int, runs: int) -> None:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    target = f"{__file__}:agent"
    command = [sys.executable, "-m", "actonce", "check", target, f"--at=127.0.0.1:{port}", "--json"]
    with tempfile.TemporaryDirectory() as data, replica(data, port, target):
        asyncio.run(until_ready(port))
        asyncio.run(fill(port, tasks, "x" * 100))
        for _ in range(runs):
            before = os.times()
            began = time.perf_counter()
            report = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)
            took_s = time.perf_counter() - began
            after = os.times()
            cpu_s = after.children_user + after.children_system - before.children_user - before.children_system
            load = f"load average {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores"
            click.echo(f"{report['counts']['fits']:,} tasks fit: {took_s:.1f} s, {cpu_s:.1f} s of CPU time; {load}")


if __name__ == "__main__":
    main()
