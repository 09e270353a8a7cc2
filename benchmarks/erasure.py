"""The time to erase one conversation from a large archive.

python -m benchmarks.erasure [--turns 1000] [--tasks 100000]

Three real replicas start with the same archive, in which the conversation's turns are spread evenly. Each turn has a
step, a post and an item in memory. The clock runs from the command until all three have finished.
"""

from __future__ import annotations

import asyncio
import secrets
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import click

from actonce import Client
from actonce.core.journal import UPDATE, Row
from actonce.lab.bench.pool import WorkerPool
from actonce.storage.archive_rows import Contents, memory_key, task_key
from actonce.storage.retention import to_stamp
from actonce.storage.scopes import scope_of
from actonce.storage.sqlite import quarantine
from actonce.storage.sqlite.archive_builder import NewArchive, history_marker
from actonce.storage.sqlite.store import NEWEST_FORMAT
from actonce_crdt import (
    Claim,
    Done,
    Intent,
    MemoryWrite,
    Receipt,
    Record,
    Step,
    Task,
    Turn,
    pack_value,
    place,
    step_key,
)

NAMES = "abc"
MARKER = "My passport is X7741. "
LIMIT_S = 600.0


def _rows(turns: int, tasks: int, start_s: float) -> Iterator[tuple[str, Contents]]:
    for number in range(tasks):
        chat = number % (tasks // turns)
        conversation = f"chat/{chat}"
        task = f"chat/message-{number}"
        stamp = to_stamp(start_s + number / 1000)
        text = pack_value(("Where is my order? " if chat else MARKER) * 8)
        records: list[Record] = [
            Turn(task, stamp, "a", task, True, conversation, stamp, "", 0),
            Task(task, stamp, "a", "chat", text),
            Claim(task, stamp + 1, "a", 1, 1),
            Step(step_key(task, (1, "a"), 1), stamp + 2, "a", task, 1, 1, 0, "", 0, "think", "", text),
            Intent(f"{task}/#1", stamp + 3, "a", task, 1, "room", text),
            Receipt(f"{task}/#1", stamp + 4, "a", 1, pack_value(None)),
            Done(task, stamp + 6, "a", 1, True, text),
        ]
        yield task_key(task), Contents().with_stored(records)
        item = place("l", scope_of(conversation) + "history", f"{stamp:016x}.a")
        yield memory_key(item), Contents().with_stored([MemoryWrite(item, stamp + 5, "a", text, (), 0, task)])


def write_journals(folder: Path, turns: int, tasks: int, *, agent: str = "bench", names: str = NAMES) -> None:
    """Give each replica a data folder whose archive has `tasks` turns, `turns` in each conversation."""
    now_s = time.time()
    rows = [Row("opened", b"%d" % int(now_s * 1000)), Row(UPDATE, history_marker("a"))]
    for name in names:
        (folder / name).mkdir()
        archive = NewArchive(rows=_rows(turns, tasks, now_s - 86_400), complete=True)
        journal = secrets.token_hex(16)
        quarantine.write_draft(
            folder / name,
            agent=agent,
            replica=name,
            journal=journal,
            rows=rows,
            after={"new": True},
            archive=archive,
            journal_format=NEWEST_FORMAT,  # or the first erasure would vacuum the file
        )
        quarantine.install(folder / name)


async def erase(folder: Path, turns: int, tasks: int) -> float:
    """The seconds until every replica has finished."""
    write_journals(folder, turns, tasks)
    async with WorkerPool(folder, len(NAMES)) as pool, Client(list(pool.network.addresses.values())) as client:
        began = time.monotonic()
        status = await client.erase_conversation("chat", 0, wait=LIMIT_S)
        took_s = time.monotonic() - began
        if not status["found"] or status["finished"] != list(NAMES) or _holds_marker(folder):
            raise click.ClickException(f"the erasure is incomplete: {status}")
        return took_s


def _holds_marker(folder: Path) -> bool:
    return any(MARKER.encode() in path.read_bytes() for path in folder.glob("*/journal.db*"))


def measured(turns: int = 1_000, tasks: int = 100_000) -> str:
    """The result, in one sentence."""
    with tempfile.TemporaryDirectory() as folder:
        took_s = asyncio.run(erase(Path(folder), turns, tasks))
    return f"Three replicas erased {turns:,} of {tasks:,} archived turns from their disks in {took_s:.1f} s."


@click.command()
@click.option("--turns", type=click.IntRange(1), default=1_000, show_default=True, help="Of the conversation.")
@click.option("--tasks", type=click.IntRange(1), default=100_000, show_default=True, help="In the archive.")
def main(turns: int, tasks: int) -> None:
    """Print the time to erase."""
    click.echo(measured(min(turns, tasks), tasks))


if __name__ == "__main__":
    main()
