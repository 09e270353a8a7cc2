"""The time that `actonce check` takes for many open tasks.

python -m benchmarks.check [--tasks 10000] [--runs 3]

It starts `actonce run` at default settings. Each task makes a step and a post, and then waits for a signal. The time is
that of the whole command, with its start and the copy of the data.
"""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
import tempfile
import time
from typing import Any

import click

from actonce import Agent, CallableSink, Context
from benchmarks.waiting import alone, fill


async def discard(body: Any, key: str) -> None:
    pass


agent = Agent("check")
agent.sink("desk", CallableSink(discard))


@agent.task("approve")
async def approve(ctx: Context, payload: str) -> Any:
    draft = await ctx.step("draft", str.upper, payload)
    await ctx.post("desk", draft)
    return await ctx.wait_for("approval", timeout="30d")


def time_check(target: str, address: str) -> str:
    """Run `actonce check` once, and describe it."""
    command = [sys.executable, "-m", "actonce", "check", target, f"--at={address}", "--json"]
    before = os.times()
    began = time.perf_counter()
    report = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)
    took_s = time.perf_counter() - began
    after = os.times()
    cpu_s = after.children_user + after.children_system - before.children_user - before.children_system
    load = f"load average {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores"
    return f"{report['counts']['fits']:,} tasks fit: {took_s:.1f} s, {cpu_s:.1f} s of CPU time; {load}"


async def measure(tasks: int, runs: int) -> None:
    target = f"{__file__}:agent"
    with tempfile.TemporaryDirectory() as folder:
        async with alone(folder, target) as mesh:
            await fill(mesh.replicas[0], tasks, "x" * 100)
            for _ in range(runs):
                click.echo(time_check(target, mesh.replicas[0].address))


@click.command()
@click.option("--tasks", default=10_000)
@click.option("--runs", default=3)
def main(tasks: int, runs: int) -> None:
    asyncio.run(measure(tasks, runs))


if __name__ == "__main__":
    main()
