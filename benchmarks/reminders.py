"""The CPU time and memory of a replica that holds many reminders.

python -m benchmarks.reminders [--reminders 100000] [--seconds 120]

It starts `actonce run` at default settings, and creates weekly reminders, five in each conversation. They are spread
over the week, so some fire while it measures. It needs Linux, for /proc.

"filled" may include a pass of the archive's scrubber, which starts after a minute and takes about 2 % of a core.
"restarted" ends before that, unless --seconds is raised.
"""

from __future__ import annotations

import asyncio
import tempfile
import time

import click

from actonce import Agent, Client, Context
from actonce.lab.mesh import Replica
from benchmarks.rivals.servers import cpu_s
from benchmarks.waiting import CONNECTIONS, LIMIT_S, alone, resident_bytes

MINUTES_A_WEEK = 7 * 24 * 60

agent = Agent("reminders")


@agent.task("remind")
async def remind(ctx: Context, text: str) -> None:
    pass


async def fill(replica: Replica, reminders: int) -> None:
    numbers = iter(range(reminders))

    async def create(client: Client) -> None:
        for number in numbers:
            hours, minute = divmod(number * MINUTES_A_WEEK // reminders, 60)
            line = f"{minute} {hours % 24} * * {hours // 24}"
            await client.schedule(f"r{number}", "remind", "x" * 100, cron=line, conversation=f"remind/{number // 5}")

    async with Client(replica.address, timeout_s=LIMIT_S) as client:
        await asyncio.gather(*(create(client) for _ in range(CONNECTIONS)))


async def report(label: str, replica: Replica, seconds: float) -> None:
    pid = replica.child.pid
    replica.wire.close()  # or the replica closes it as idle
    await asyncio.sleep(seconds / 4)  # for the last compaction
    before = cpu_s(pid)
    await asyncio.sleep(seconds)
    share = (cpu_s(pid) - before) / seconds
    resident = resident_bytes(pid)
    fired = (await replica.get("/status", LIMIT_S))["tasks"]["done"]
    click.echo(f"{label}: {share:.1%} of a core, {resident / 1e6:,.0f} MB resident, {fired:,} fired so far")


async def measure(reminders: int, seconds: float) -> None:
    with tempfile.TemporaryDirectory() as folder:
        async with alone(folder, f"{__file__}:agent") as mesh:
            (replica,) = mesh.replicas
            await report("empty", replica, seconds / 4)
            began = time.monotonic()
            await fill(replica, reminders)
            click.echo(f"created {reminders:,} in {time.monotonic() - began:.1f} s")
            await report("filled", replica, seconds)
            replica.child.stop(LIMIT_S)
            mesh.start(replica)
            await mesh.until_whole(LIMIT_S)
            await report("restarted", replica, seconds / 4)


@click.command()
@click.option("--reminders", type=click.IntRange(min=1), default=100_000, show_default=True)
@click.option("--seconds", type=click.FloatRange(min=0.1), default=120.0, show_default=True, help="Of measurement.")
def main(reminders: int, seconds: float) -> None:
    """Measure what reminders cost one replica."""
    asyncio.run(measure(reminders, seconds))


if __name__ == "__main__":
    main()
