"""What a large agent memory costs: by default 1 GB in a million names.

python -m benchmarks.memory [--names 1000000] [--bytes 1000] [--json]
"""

from __future__ import annotations

import asyncio
import json
import random
import tempfile
import time
from dataclasses import asdict
from itertools import pairwise
from pathlib import Path
from typing import Any

import click

from actonce.core.errors import ActonceError
from actonce.lab.bench.figures import machine, rank
from actonce.lab.bench.lasting import REPLICAS, until_idle, weigh
from actonce.lab.bench.pool import WorkerPool
from actonce.lab.bench.recovery import Recovery, measure_recovery
from benchmarks.tables import table

SAMPLES = 10
READS = 1_000
"""Random names that are read on the restarted replica, and on the fresh one."""
HEADINGS = ("names", "names/s", "peak of a replica, MB", "longest turn, ms", "disk, MB", "disk / values", "takeovers")


async def measure(names: int, value_bytes: int) -> dict[str, Any]:
    """Fill the memory of three real replicas, restart one, add a fresh one, and read from both."""
    before = machine()
    rows = []
    with tempfile.TemporaryDirectory(prefix="actonce-memory-") as folder:
        async with WorkerPool(Path(folder), REPLICAS, module="benchmarks.memory_worker") as pool:
            for part in split(range(names), SAMPLES):
                rows.append(await fill(pool, part, value_bytes))
                click.echo(f"{part.stop:,} of {names:,} names", err=True)
            recovery = await measure_recovery(pool)
            await until_idle(pool)
            numbers = random.sample(range(names), min(READS, names))
            reads = [await one.send("recall", numbers=numbers, value_bytes=value_bytes) for one in pool.workers[-2:]]
    waits = [wait for read in reads for wait in read["waits"]]
    return {
        "names": names,
        "value_bytes": value_bytes,
        "rows": rows,
        "recovery": asdict(recovery),
        "reads": len(waits),
        "wrong": sum(read["wrong"] for read in reads),
        "read_p50_ms": round(rank(waits, 0.5) * 1000, 3),
        "read_p99_ms": round(rank(waits, 0.99) * 1000, 3),
        "machine": before,
    }


def split(numbers: range, parts: int) -> list[range]:
    """Consecutive ranges of nearly equal length that cover `numbers`."""
    bounds = [numbers.start + len(numbers) * part // parts for part in range(parts + 1)]
    return [range(first, upto) for first, upto in pairwise(bounds)]


async def fill(pool: WorkerPool, numbers: range, value_bytes: int) -> dict[str, Any]:
    """Write these names, a third through each replica, and take a sample."""
    shares = zip(pool.workers, split(numbers, REPLICAS), strict=True)
    began = time.monotonic()
    await asyncio.gather(
        *(one.send("remember", first=share.start, upto=share.stop, value_bytes=value_bytes) for one, share in shares)
    )
    elapsed_s = time.monotonic() - began
    found = await weigh(pool)
    largest = ("peak_rss_bytes", "longest_turn_s", "longest_turn_cpu_s", "journal_bytes")
    return {
        "names": numbers.stop,
        "names_per_s": round(len(numbers) / elapsed_s, 1),
        **{name: max(one[name] for one in found) for name in largest},
        "takeovers": sum(one["takeovers"] for one in found),
    }


def describe(found: dict[str, Any]) -> list[str]:
    """The result as Markdown."""
    rows = [
        (
            f"{row['names']:,}",
            f"{row['names_per_s']:,.0f}",
            f"{row['peak_rss_bytes'] / 1e6:,.0f}",
            f"{row['longest_turn_s'] * 1000:,.0f}",
            f"{row['journal_bytes'] / 1e6:,.1f}",
            f"{row['journal_bytes'] / (row['names'] * found['value_bytes']):.2f}",
            f"{row['takeovers']:,}",
        )
        for row in found["rows"]
    ]
    reads = (
        f"{found['reads']:,} random reads on the restarted and the fresh replica: p50 {found['read_p50_ms']:.2f} ms, "
        f"p99 {found['read_p99_ms']:.2f} ms, {found['wrong']:,} missing or wrong."
    )
    return [*table(HEADINGS, rows), "", *(f"- {line}" for line in (*Recovery(**found["recovery"]).describe(), reads))]


@click.command()
@click.option("--names", type=click.IntRange(30, 10_000_000), default=1_000_000, show_default=True)
@click.option(
    "--bytes", "value_bytes", type=click.IntRange(1, 1_000_000), default=1_000, show_default=True, help="Of each value."
)
@click.option("--json", "as_json", is_flag=True, help="Print one line of JSON.")
def main(names: int, value_bytes: int, as_json: bool) -> None:
    """Fill the memory of three real replicas at default settings, then restart one and add a fresh one.

    The four replicas need about six times the values' size on disk. Exit status 1 if a value is missing or wrong.
    """
    try:
        found = asyncio.run(measure(names, value_bytes))
    except ActonceError as error:
        raise click.ClickException(str(error)) from None
    click.echo(json.dumps(found) if as_json else "\n".join(describe(found)))
    if found["wrong"]:
        raise click.ClickException(f"{found['wrong']:,} of {found['reads']:,} values were missing or wrong")


if __name__ == "__main__":
    main()
