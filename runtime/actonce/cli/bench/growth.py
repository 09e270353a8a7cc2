"""`actonce bench growth`: how storage and memory grow over many tasks."""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path
from typing import Any

import anyio
import click

from actonce.cli.demo import make_narrator, read_rate
from actonce.cli.failure import Failure
from actonce.cli.show import on_terminal, print_json, print_lines, print_rendered, table
from actonce.lab.bench.figures import machine
from actonce.lab.bench.growth import Growth, run_growth
from actonce.lab.bench.growth_report import sample_table, summary
from actonce.lab.bench.lasting import RealResults, run_lasting
from actonce.lab.bench.plot import check_plot, plot_growth
from actonce.lab.bench.turn_task import VALUE_BYTES

VALUE_BYTES_MAX = 1_000_000
TASKS_SIMULATED = 3_000
TASKS_REAL = 5_000


@click.command(epilog="Example, with about 5 GB of disk: actonce bench growth --real --tasks 100000 --json")
@click.option(
    "--tasks",
    type=click.IntRange(120, 10_000_000),
    metavar="N",
    help=f"Number of tasks.  [default: {TASKS_SIMULATED}; with --real {TASKS_REAL}]",
)
@click.option(
    "--bytes",
    "value_bytes",
    type=click.IntRange(1, VALUE_BYTES_MAX),
    default=VALUE_BYTES,
    show_default=True,
    metavar="N",
    help="Size of each of a task's five values.",
)
@click.option("--real", is_flag=True, help="Three processes, with journals on this disk, in real time.")
@click.option("--rate", metavar="N/s", help="Tasks a second, with --real.  [default: as fast as possible]")
@click.option(
    "--plot", type=click.Path(path_type=Path), metavar="FILE.png", help="Write a chart (`actonce install bench`)."
)
@click.option("--json", "as_json", is_flag=True, help="End with one line of JSON on stdout.")
def growth(tasks: int | None, value_bytes: int, real: bool, rate: str | None, plot: Path | None, as_json: bool) -> None:
    """Measure how storage and memory grow with tasks.

    Three replicas at default settings run agent-sized tasks: a payload, three step results and one post. They are
    simulated, or with --real are three processes with journals and 24 tasks in flight. It samples the document, the
    disk, resident memory and CPU. Memory levels off after some thousand tasks, so read its slope from a long run.

    --real also measures throughput, the longest engine turn and failovers. At the end it times a restart after
    kill -9, and the join of a fresh replica.

    For comparison, a separate process fills a shared map with one key for each task, the usual layout, which grows
    without bound. It uses values of a few bytes and stops at 100,000 tasks.

    With --real, exit status 1 if a task was lost or posted twice, or the replicas disagree at the end.
    """
    if rate is not None and not real:
        raise click.UsageError("--rate applies to real processes: add --real")
    if plot is not None:
        check_plot(plot)
    before = machine()
    facts: dict[str, Any] = {"real": real}
    if real:
        per_s = read_rate(rate) if rate is not None else None
        found, results = anyio.run(_measure_real, tasks or TASKS_REAL, per_s, value_bytes, as_json)
        facts |= {"rate": per_s, **asdict(results.checked), **asdict(results.performance), **asdict(results.recovery)}
    else:
        found = run_growth(tasks or TASKS_SIMULATED, value_bytes)
    facts = {**asdict(found), **facts, "machine": before}
    if plot is not None:
        plot_growth(plot, facts["rows"], title(found, real))
    if as_json:
        print_json(facts)
    else:
        show(facts)
    if real and (facts["lost"] or facts["doubled"]):
        raise Failure(f"{facts['lost']} tasks lost, {facts['doubled']} doubled; {facts['late']} were late")


async def _measure_real(tasks: int, rate: float | None, value_bytes: int, as_json: bool) -> tuple[Growth, RealResults]:
    with make_narrator(as_json, "tasks of each replica") as narrator:
        return await run_lasting(tasks, rate, value_bytes, narrator)


def title(found: Growth, real: bool) -> str:
    return f"{found.tasks:,} tasks through three {'processes' if real else 'simulated replicas'}"


def show(found: dict[str, Any]) -> None:
    """Print the samples and the summary."""
    headings, rows = sample_table(found)
    facts = summary(found)
    if on_terminal():
        print_rendered(table(headings, rows))
        print_lines(facts)
    else:
        print_lines(("  ".join(headings), *("  ".join(row) for row in rows), *facts))
