"""`actonce bench failover`: how soon another replica takes over."""

from __future__ import annotations

import shutil
import tempfile
from pathlib import Path

import anyio
import click

from actonce.cli.demo import make_narrator, read_rate
from actonce.cli.durations import DurationRange
from actonce.cli.failure import Failure
from actonce.cli.show import print_facts
from actonce.lab.bench.failover import Faults, run_failover
from actonce.lab.bench.figures import Figures, machine
from actonce.lab.demo.driver import fresh_seed

DIARIES_KEPT = "journals, logs and the handlers' diary are in"


@click.command(epilog="Example, about four minutes: actonce bench failover --kills 100 --stops 10 --vanishes 10 --json")
@click.option(
    "--kills",
    type=click.IntRange(0, 10_000),
    default=10,
    show_default=True,
    metavar="N",
    help="Number of kills by SIGKILL.",
)
@click.option(
    "--stops",
    type=click.IntRange(0, 1_000),
    default=3,
    show_default=True,
    metavar="N",
    help="Number of stops by SIGSTOP.",
)
@click.option(
    "--vanishes",
    type=click.IntRange(0, 1_000),
    default=3,
    show_default=True,
    metavar="N",
    help="Number of kills behind a network black hole, as in a power loss.",
)
@click.option(
    "--rate", default="20/s", show_default=True, metavar="N/s", help="Messages a second, each sent to all replicas."
)
@click.option(
    "--work",
    "work_s",
    type=DurationRange(0.01, 30),
    default=0.5,
    show_default=True,
    metavar="DURATION",
    help="How long a task takes before it posts.",
)
@click.option("--seed", type=int, metavar="N", help="Seed that decides which replica is hit, and when.")
@click.option(
    "--keep", is_flag=True, help="Keep journals and logs, and print their folder. A failed run always keeps them."
)
@click.option(
    "--json", "as_json", is_flag=True, help="Print the result as one line of JSON on stdout; progress goes to stderr."
)
def failover(
    kills: int, stops: int, vanishes: int, rate: str, work_s: float, seed: int | None, keep: bool, as_json: bool
) -> None:
    """Measure how long tasks wait when a replica dies.

    Three replicas work under steady load. Repeatedly, one that runs tasks is killed (its death is certain), or is
    stopped or made to vanish (it only falls silent). The time runs from the fault until a survivor's handler starts
    the task, and until its effect arrives. The feed keeps duplicates. The defaults take about 40 s; each further
    kill adds 1.5 s, and each further silent fault 4 s.

    Exit status 1 if a message was lost or answered twice, a task was never taken over, or the replicas disagree.
    """
    per_s = read_rate(rate)
    seed = fresh_seed() if seed is None else seed
    folder = Path(tempfile.mkdtemp(prefix="actonce-bench-"))
    faults = Faults(kills, stops, vanishes)
    figures = None
    before = machine()

    async def main() -> Figures:
        with make_narrator(as_json, "faults") as narrator:
            return await run_failover(folder, faults, rate=per_s, work_s=work_s, seed=seed, narrator=narrator)

    try:
        figures = anyio.run(main)
    finally:
        if keep or figures is None or not figures.ok:
            click.echo(f"{DIARIES_KEPT} {folder}", err=True)
        else:
            shutil.rmtree(folder, ignore_errors=True)
    settings = {"kills": kills, "stops": stops, "vanishes": vanishes, "rate": per_s, "work_s": work_s, "seed": seed}
    print_facts({**figures.as_json(), **settings, "machine": before}, figures.rows(), as_json)
    if not figures.ok:
        raise Failure(f"not every message was answered once and in time: seed {seed}, see {folder}")
