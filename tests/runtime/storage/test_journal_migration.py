"""A document on its way into the archive, and the size of the journal's files afterwards.

`tests/release/test_migration.py` interrupts the migration of the journals that releases have stored.
"""

import asyncio
import time
from dataclasses import replace
from queue import SimpleQueue

import pytest
from tests.agents import new_agent
from tests.runtime.storage.archives import (
    archived,
    batch_of,
    downgrade,
    execute,
    opened,
    recovered_from,
    stored_rows,
    task_row,
)

from actonce import Replica
from actonce.core.journal import UPDATE, Row
from actonce.core.settings import EAGER_ARCHIVE
from actonce.mesh import compaction
from actonce.storage import ledger
from actonce.storage.archive_head import ArchiveHead
from actonce.storage.archive_rows import Contents, make_row
from actonce.storage.retention import to_stamp
from actonce.storage.sqlite import maintenance, scrubber, store
from actonce_crdt import Document, Done, Limits, Task, decode, encode

WAIT_S = 240


def finished_task(number, payload):
    key = f"reply/{number}"
    stamp = to_stamp(time.time())
    return [
        encode(Task(key=key, stamp=stamp, author="a", kind="reply", payload=payload)),
        encode(Done(key=key, stamp=stamp + 1, author="a", epoch=1, ok=True, result=b"\x07")),
    ]


def replica_on(folder):
    agent = new_agent("kevin")

    @agent.task("reply")
    async def reply(ctx, payload):
        return "ran again"

    return Replica(agent, name="a", data=folder, listen="127.0.0.1:0", new=True, settings=EAGER_ARCHIVE)


async def until(replica, condition):
    async with asyncio.timeout(WAIT_S):
        while not await replica.inspect(condition):
            pass


@pytest.mark.parametrize("tasks", [60, pytest.param(5000, marks=pytest.mark.soak, id="real_size")])
def test_a_document_too_large_for_a_snapshot_drains_into_the_archive(tmp_path, monkeypatch, tasks):
    payload = b"\xc5" + (60_000).to_bytes(2) + bytes(60_000)
    limits = Limits()
    if tasks * len(payload) < limits.update_bytes_max:
        limits = replace(limits, update_bytes_max=2_500_000)
        monkeypatch.setattr(ledger, "Document", lambda name, client: Document(name, client, limits=limits))
    assert tasks * len(payload) > limits.update_bytes_max
    journal, _ = opened(tmp_path)
    document = Document("a", 7)
    for number in range(tasks):
        journal.append([Row(UPDATE, document.append(finished_task(number, payload)).update)], lambda: None)
    journal.close()
    del document
    downgrade(tmp_path, 1)
    assert execute(tmp_path, "SELECT 1 FROM sqlite_master WHERE name = 'archive'") == []

    def has_drained(engine):
        in_document = engine.ledger.document.entry_count > 10
        return not in_document and engine.ledger.snapshot_bytes <= compaction.SNAPSHOT_BYTES_MIN

    async def run():
        async with replica_on(tmp_path) as replica:
            await until(replica, has_drained)
            assert await replica.handle("reply/3").result() == 7

    asyncio.run(run())
    found = maintenance.check(tmp_path)
    assert (found["damage"], found["format"]) == ("", store.NEWEST_FORMAT)
    assert tasks - 5 <= found["archived"] <= tasks
    assert sum(map(len, recovered_from(tmp_path).updates)) < 2 * compaction.SNAPSHOT_BYTES_MIN


def test_a_running_replica_acts_on_what_its_scrubber_finds(tmp_path, monkeypatch):
    monkeypatch.setattr(scrubber, "FIRST_PASS_AFTER_S", 0)
    monkeypatch.setattr(scrubber, "PAUSE_FACTOR", 0)
    journal, _ = opened(tmp_path)
    rows = [make_row(f"treply/{n}", Contents.of(map(decode, finished_task(n, b"\x01")))) for n in range(2)]
    journal.append([], lambda: None, batch_of(rows))
    journal.close()
    execute(tmp_path, "UPDATE archive SET sum = x'00' WHERE key = ?", b"treply/0")
    execute(tmp_path, "UPDATE archive SET flags = 2 WHERE key = ?", b"treply/1")

    def has_acted(engine):
        stored = engine.ledger.archive
        counted = ArchiveHead()
        for row in rows:
            counted.count(stored.get(row.key), 1)
        return (
            stored.incomplete == {"treply/0"}
            and stored.get("treply/1") == rows[1]
            and stored.head.totals == counted.totals
        )

    async def run():
        async with replica_on(tmp_path) as replica:
            await until(replica, has_acted)

    asyncio.run(run())
    found = maintenance.check(tmp_path)
    assert (found["damage"], found["archived_incomplete"]) == ("", 1)


def test_space_is_reused_as_rows_expire_and_the_log_is_cut_back(tmp_path, monkeypatch):
    monkeypatch.setattr(store, "LOG_BYTES_KEPT", 100_000)
    journal, _ = opened(tmp_path)
    head = ArchiveHead.decode(b"")
    durable = SimpleQueue()
    rows = []
    sizes = []
    for first in range(0, 400, 100):
        expired = rows
        rows = [task_row(number, bytes(50_000)) for number in range(first, first + 100)]
        for batch in (batch_of(rows, head, deletes=expired), batch_of([], head)):
            journal.append([], lambda: durable.put(None), batch)
            durable.get(timeout=WAIT_S)
        assert (tmp_path / "journal.db-wal").stat().st_size <= 100_000
        sizes.append((tmp_path / "journal.db").stat().st_size)
    journal.close()
    assert sizes[-1] < 1.1 * sizes[0]


@pytest.mark.parametrize("by_command", [False, True])
def test_free_space_is_returned(tmp_path, monkeypatch, by_command):
    large = [task_row(number, bytes(50_000)) for number in range(100, 140)]
    archived(tmp_path, more_rows=large)
    journal, recovered = opened(tmp_path)
    journal.append([], lambda: None, batch_of([], ArchiveHead.decode(recovered.archive_head), deletes=large))
    journal.close()
    before = maintenance.check(tmp_path)
    if by_command:
        maintenance.vacuum(tmp_path)
    else:
        monkeypatch.setattr(store, "VACUUM_FREE_BYTES_MIN", 1_000_000)
        recovered_from(tmp_path)
    after = maintenance.check(tmp_path)
    assert (after["damage"], after["journal"], after["digest"]) == ("", before["journal"], before["digest"])
    assert after["bytes"] < before["bytes"] / 10
    assert len(stored_rows(tmp_path)) == 20
