"""The time to find ten tasks by their attributes in a large archive, and what that costs running tasks.

python -m benchmarks.attributes [--tasks 100000] [--searches 100]

One real replica starts with an archive of finished orders. A client searches it over HTTP for a rare customer, and for
two attributes that half of the orders have each, but only ten have both. That is the worst case for the index. The
searches are repeated while a second client runs one task after another, whose time is compared with that at rest.
"""

from __future__ import annotations

import asyncio
import secrets
import statistics
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path

import click

from actonce import Agent, Client, Context, Replica
from actonce.core.journal import UPDATE, Row
from actonce.storage.archive_rows import Contents, task_key
from actonce.storage.retention import to_stamp
from actonce.storage.sqlite import quarantine
from actonce.storage.sqlite.archive_builder import NewArchive, history_marker
from actonce.storage.sqlite.store import NEWEST_FORMAT
from actonce_crdt import Attributes, Claim, Done, Record, Task, pack_value

MATCHES = 10
SEARCHES = {"a rare value": {"customer": "c0"}, "two common values": {"region": "north", "plan": "gold"}}


def _rows(tasks: int, start_s: float) -> Iterator[tuple[str, Contents]]:
    spacing = tasks // MATCHES
    for number in range(tasks):
        task = f"order/{number}"
        stamp = to_stamp(start_s + number / 1000)
        is_wanted = number % spacing == 0 and number // spacing < MATCHES
        is_even = number % 2 == 0
        values = {
            "customer": "c0" if is_wanted else f"c{1 + number % 5_000}",
            "region": "north" if is_even or is_wanted else "south",
            "plan": "gold" if not is_even or is_wanted else "free",
        }
        records: list[Record] = [
            Attributes(task, stamp, "a", task, False, 0, pack_value(values), b""),
            Task(task, stamp, "a", "order", pack_value(number)),
            Claim(task, stamp + 1, "a", 1, 1),
            Done(task, stamp + 2, "a", 1, True, pack_value("shipped")),
        ]
        yield task_key(task), Contents().with_stored(records)


def _write_journal(folder: Path, tasks: int) -> None:
    now_s = time.time()
    quarantine.write_draft(
        folder,
        agent="shop",
        replica="a",
        journal=secrets.token_hex(16),
        rows=[Row("opened", b"%d" % int(now_s * 1000)), Row(UPDATE, history_marker("a"))],
        after={"new": True},
        archive=NewArchive(rows=_rows(tasks, now_s - 3_600), complete=True),
        journal_format=NEWEST_FORMAT,
    )
    quarantine.install(folder)


def _make_agent() -> Agent:
    agent = Agent("shop")

    @agent.task("order")
    async def order(ctx: Context, number: int) -> str:
        return "shipped"

    return agent


async def _time_ms(action: Callable[[], Awaitable[object]]) -> float:
    began = time.perf_counter()
    await action()
    return (time.perf_counter() - began) * 1000


def _summary(times_ms: list[float]) -> str:
    p99_ms = sorted(times_ms)[int(0.99 * (len(times_ms) - 1) + 0.5)]
    return f"median {statistics.median(times_ms):.1f} ms, p99 {p99_ms:.1f} ms"


async def _measure(folder: Path, searches: int) -> list[str]:
    replica = Replica(_make_agent(), name="a", data=folder, listen="127.0.0.1:0", new=True)
    async with replica, Client(replica.address) as searcher, Client(replica.address) as submitter:

        async def search(where: dict[str, str]) -> None:
            found = await searcher.tasks(where=where)
            if len(found) != MATCHES:
                raise click.ClickException(f"{where} has found {len(found)} tasks, and not {MATCHES}")

        async def run_task() -> None:
            await (await submitter.submit("order", 1)).result()

        async def search_for_ever(where: dict[str, str]) -> None:
            while True:
                await search(where)

        await run_task()
        lines = []
        for name, where in SEARCHES.items():
            times_ms = [await _time_ms(partial(search, where)) for _ in range(searches)]
            lines.append(f"A search for {name}: {_summary(times_ms)}.")
        lines.append(f"A task at rest: {_summary([await _time_ms(run_task) for _ in range(searches)])}.")
        for name, where in SEARCHES.items():
            async with asyncio.TaskGroup() as group:
                searching = group.create_task(search_for_ever(where))
                times_ms = [await _time_ms(run_task) for _ in range(searches)]
                searching.cancel()
            lines.append(f"A task during unbroken searches for {name}: {_summary(times_ms)}.")
        return lines


def measured(tasks: int = 100_000, searches: int = 100) -> str:
    """The results, one on each line."""
    with tempfile.TemporaryDirectory() as folder:
        _write_journal(Path(folder), tasks)
        return "\n".join(asyncio.run(_measure(Path(folder), searches)))


@click.command()
@click.option("--tasks", type=click.IntRange(MATCHES), default=100_000, show_default=True, help="In the archive.")
@click.option("--searches", type=click.IntRange(1), default=100, show_default=True, help="For each figure.")
def main(tasks: int, searches: int) -> None:
    """Print the time of a search by attributes."""
    click.echo(measured(tasks, searches))


if __name__ == "__main__":
    main()
