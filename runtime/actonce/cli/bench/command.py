"""`actonce bench`: measurements that can be repeated anywhere."""

from __future__ import annotations

import click

from actonce.cli.bench import convergence, failover, growth, scale, speed
from actonce.cli.failure import Commands


@click.group(cls=Commands, epilog="Example: actonce bench failover --kills 20")
def bench() -> None:
    """Run benchmarks on this machine."""


bench.add_command(failover.failover)
bench.add_command(scale.scale)
bench.add_command(convergence.convergence)
bench.add_command(growth.growth)
bench.add_command(speed.chats)
bench.add_command(speed.turns)
bench.add_command(speed.throughput)
bench.add_command(speed.latency)
