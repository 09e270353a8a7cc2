"""`actonce bench throughput` and `actonce bench latency`: how fast, on this machine."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any

import anyio
import click

from actonce.cli.demo import make_narrator, read_rate
from actonce.cli.show import print_facts
from actonce.lab.bench.figures import machine
from actonce.lab.bench.speed import run_latency, run_throughput
from actonce.lab.demo.driver import Narrator

REPLICAS_MAX = 16

runs_option = click.option(
    "--runs",
    type=click.IntRange(1, 1_000),
    default=1,
    show_default=True,
    metavar="N",
    help="Report medians over N runs.",
)
replicas_option = click.option(
    "--replicas",
    type=click.IntRange(1, REPLICAS_MAX),
    default=3,
    show_default=True,
    metavar="N",
    help="Number of replica processes.",
)
json_option = click.option("--json", "as_json", is_flag=True, help="End with one line of JSON on stdout.")


@click.command(epilog="Example: actonce bench throughput --tasks 30000 --runs 3")
@click.option(
    "--tasks",
    type=click.IntRange(16, 10_000_000),
    default=6_000,
    show_default=True,
    metavar="N",
    help="Number of tasks.",
)
@replicas_option
@runs_option
@json_option
def throughput(tasks: int, replicas: int, runs: int, as_json: bool) -> None:
    """Measure tasks a second and their CPU cost.

    Replicas are real processes with journals that fsync. Each submits an equal share of the tasks while they are
    being run, 64 at a time, and waits until each submission is on its disk and read by another replica. The handler
    does nothing. The clock stops when every process has seen every outcome. CPU is the user and system time of all
    processes. Compare medians of several runs.
    """
    _measure(lambda narrator: run_throughput(tasks, replicas, runs, narrator), throughput_rows, as_json)


@click.command(epilog="Example: actonce bench latency --rate 50/s --tasks 1000 --runs 3")
@click.option(
    "--tasks", type=click.IntRange(10, 1_000_000), default=250, show_default=True, metavar="N", help="Number of tasks."
)
@click.option("--rate", default="50/s", show_default=True, metavar="N/s", help="Tasks a second, at one replica.")
@replicas_option
@runs_option
@json_option
def latency(tasks: int, rate: str, replicas: int, runs: int, as_json: bool) -> None:
    """Measure the time from submit to handler start.

    Replicas are real processes with journals that fsync, and any of them may run the handler. The first part submits
    tasks to one replica. It also measures how long `submit` takes to return, by when the task is on disk and read by
    another replica. In the second part every replica receives each task itself, like a bot connected in each of
    them: the owner starts at once, and only its posts wait for disks.
    """
    per_s = read_rate(rate)
    _measure(lambda narrator: run_latency(tasks, per_s, replicas, runs, narrator), latency_rows, as_json)


def _measure(
    run: Callable[[Narrator], Coroutine[Any, Any, dict[str, Any]]],
    rows: Callable[[dict[str, Any]], list[tuple[str, str]]],
    as_json: bool,
) -> None:
    before = machine()

    async def main() -> dict[str, Any]:
        with make_narrator(as_json, "runs") as narrator:
            return await run(narrator)

    found = anyio.run(main)
    print_facts({**found, "machine": before}, rows(found), as_json)


def throughput_rows(found: dict[str, Any]) -> list[tuple[str, str]]:
    """The result as table rows."""
    return [
        ("tasks/s", _with_spread(found, "tasks_per_s", 0)),
        ("CPU s per 1,000 tasks, all processes", _with_spread(found, "cpu_s_per_1000", 3)),
        ("tasks", f"{found['tasks']:,} by {found['replicas']} replicas"),
    ]


def latency_rows(found: dict[str, Any]) -> list[tuple[str, str]]:
    """The result as table rows."""
    sorts = [("submit to start", "started"), ("submit returns", "returned"), ("heard by all, to start", "heard")]
    parts = [(what, name, part) for what, name in sorts for part in ("p50", "p99")]
    return [
        *((f"{what}, {part}", _with_spread(found, f"{name}_{part}_ms", 2) + " ms") for what, name, part in parts),
        ("tasks", f"{found['tasks']:,} at {found['rate']:g}/s, {found['replicas']} replicas"),
    ]


def _with_spread(found: dict[str, Any], name: str, digits: int) -> str:
    least, most = found["spread"][name]
    spread = f" ({least:,.{digits}f} to {most:,.{digits}f} in {found['runs']} runs)" if found["runs"] > 1 else ""
    return f"{found[name]:,.{digits}f}{spread}"
