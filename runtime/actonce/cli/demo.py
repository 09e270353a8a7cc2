"""`actonce demo`: a mesh under faults on this machine, in less than a minute."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import anyio
import click
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn
from rich.text import Text

from actonce.cli.failure import Failure
from actonce.cli.show import print_facts
from actonce.core.errors import ConfigError
from actonce.lab.demo.driver import Narrator, fresh_seed, run_demo
from actonce.lab.demo.messages import bundled, load
from actonce.lab.demo.report import Report

REPLICAS_MAX = 16


@click.command(epilog="Example: actonce demo --messages inbox.jsonl --rate 100/s --keep")
@click.option(
    "--messages",
    "file",
    type=click.Path(path_type=Path),
    metavar="FILE.jsonl",
    help='Messages to send: one JSON object a line, with the strings "id" and "text".  [default: 150 bundled ones]',
)
@click.option("--rate", default="20/s", show_default=True, metavar="N/s", help="Messages a second.")
@click.option(
    "--replicas",
    type=click.IntRange(2, REPLICAS_MAX),
    default=3,
    show_default=True,
    metavar="N",
    help="Number of replicas.",
)
@click.option("--seed", type=int, metavar="N", help="Seed that decides which replica is killed, and when.")
@click.option(
    "--keep", is_flag=True, help="Keep journals and logs, and print their folder. A failed run always keeps them."
)
@click.option(
    "--json", "as_json", is_flag=True, help="Print the result as one line of JSON on stdout; progress goes to stderr."
)
def demo(file: Path | None, rate: str, replicas: int, seed: int | None, keep: bool, as_json: bool) -> None:
    """Run a local mesh under faults and count the results.

    The replicas are real processes, and each message is delivered to all of them. While they answer, one is killed
    and restarted, one is stopped for a while, and one is partitioned from the others. The answers go to a feed that
    keeps duplicates. Exit status 1 if an answer is missing or arrived twice.
    """
    per_s = read_rate(rate)
    seed = fresh_seed() if seed is None else seed
    messages = (
        bundled(seed) if file is None else load(file, lambda sentence: click.echo(f"actonce: {sentence}", err=True))
    )
    folder = Path(tempfile.mkdtemp(prefix="actonce-demo-"))
    report: Report | None = None

    async def main() -> Report:
        with make_narrator(as_json) as narrator:
            return await run_demo(folder, messages, rate=per_s, replicas=replicas, seed=seed, narrator=narrator)

    try:
        report = anyio.run(main)
    finally:
        if keep or report is None or not report.ok:
            click.echo(f"journals and logs are in {folder}", err=True)
        else:
            shutil.rmtree(folder, ignore_errors=True)
    print_facts(report.as_json(), report.rows(), as_json)
    if not report.ok:
        what = (
            "the replicas did not come to agree"
            if report.convergence_s is None
            else "not every message was answered once"
        )
        raise Failure(f"{what}: seed {seed}, see {folder}")


def read_rate(text: str) -> float:
    """Parse --rate into messages a second. Raises ConfigError."""
    try:
        rate = float(text.strip().removesuffix("/s"))
    except ValueError:
        rate = 0.0
    if not 0 < rate <= 100_000:
        raise ConfigError(f"--rate {text}: write messages a second, as 20/s or 300")
    return rate


@contextmanager
def make_narrator(as_json: bool, counted: str = "messages taken in") -> Iterator[Narrator]:
    """Sentences above a progress bar on a terminal, plain lines elsewhere; on stderr when stdout is for JSON.

    `counted` is what the bar counts.
    """
    console = Console(stderr=as_json)
    if not console.is_terminal:
        yield _Lines(as_json)
        return
    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn())
    with Progress(*columns, console=console, transient=True) as progress:
        yield _Bar(progress, counted)


class _Lines:
    def __init__(self, err: bool) -> None:
        self._err = err

    def say(self, sentence: str) -> None:
        click.echo(sentence, err=self._err)

    def progress(self, done: int, of: int) -> None:
        pass


class _Bar:
    def __init__(self, progress: Progress, counted: str) -> None:
        self._progress = progress
        self._task = progress.add_task(counted, total=None)

    def say(self, sentence: str) -> None:
        self._progress.console.print(Text(sentence))

    def progress(self, done: int, of: int) -> None:
        self._progress.update(self._task, completed=done, total=of)
