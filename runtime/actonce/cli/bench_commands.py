"""`actonce bench` with all of its subcommands."""

from __future__ import annotations

from actonce.cli import bench_convergence, bench_growth, bench_speed, scale
from actonce.cli.bench import bench

__all__ = ["bench"]

bench.add_command(scale.scale)
bench.add_command(bench_convergence.convergence)
bench.add_command(bench_growth.growth)
bench.add_command(bench_speed.chats)
bench.add_command(bench_speed.turns)
bench.add_command(bench_speed.throughput)
bench.add_command(bench_speed.latency)
