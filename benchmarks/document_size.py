"""The memory and CPU time that a document of open tasks takes, from which its default limit follows.

python -m benchmarks --only size

Each sample is a fresh process that holds a document and its state. It needs Linux, for /proc.
"""

from __future__ import annotations

import multiprocessing
import random
from concurrent.futures import ProcessPoolExecutor

from actonce.lab.bench.naive import rss_bytes
from actonce.lab.bench.speed import spreads
from actonce.storage import gc_pause
from actonce_crdt import Change, Document, State, Task, decode, encode, pack_value
from benchmarks.document import cpu_ms
from benchmarks.tables import spread, table

STAMP = 1_700_000_000_000 << 16
MIB = 2**20
SHAPES = ((16 * MIB, 2_000), (32 * MIB, 2_000), (4 * MIB, 20))
"""The bytes of a document, and of each payload."""


def measure(document_bytes: int, payload_bytes: int) -> dict[str, float]:
    """Fill a document, take a snapshot, and read that as a starting replica does."""
    before = rss_bytes()
    document = Document("a", 1)
    state = State()
    while document.entry_bytes < document_bytes:
        number = document.entry_count
        task = Task(
            key=f"reply/message-{number}",
            stamp=STAMP + number,
            author="a",
            kind="reply",
            payload=pack_value(random.randbytes(payload_bytes)),
        )
        _fold(state, document.append([encode(task)]))
    resident = rss_bytes() - before
    snapshot_ms = cpu_ms(lambda: document.diff({}))
    snapshot = document.diff({})
    with gc_pause.put_off(len(snapshot)):
        read_ms = cpu_ms(lambda: _fold(State(), Document("b", 2).integrate(snapshot)))
    return {"tasks": len(state.tasks), "resident_mb": resident / 1e6, "snapshot_ms": snapshot_ms, "read_ms": read_ms}


def _fold(state: State, change: Change) -> None:
    for entry in change.added:
        state.add(entry.id, decode(entry.data))


def describe(runs: int, shapes: tuple[tuple[int, int], ...] = SHAPES) -> list[str]:
    """The table."""
    rows = []
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), max_tasks_per_child=1) as pool:
        for document_bytes, payload_bytes in shapes:
            found = spreads([pool.submit(measure, document_bytes, payload_bytes).result() for _ in range(runs)])
            costs = [spread(found, name) for name in ("resident_mb", "snapshot_ms", "read_ms")]
            rows.append((f"{document_bytes / MIB:g} MiB", f"{found['tasks']:,.0f} of {payload_bytes:,} bytes", *costs))
    heads = ("Document", "Open tasks", "Added memory, MB", "Snapshot or full diff, ms", "Reading it at a start, ms")
    return table(heads, rows)
