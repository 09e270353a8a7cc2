"""The contract of `ArchiveReader`, on SQLite and on the simulator's twin."""

import threading
from dataclasses import replace

import pytest
from tests.runtime.storage.archives import opened

from actonce.core.archive import (
    AWAITS_SIGNAL,
    LIVE,
    NEVER,
    ArchiveBatch,
    ArchiveRow,
    OpenOrder,
    OpenTask,
    RowChange,
    RowWrite,
)
from actonce.sim.archive import SimArchive
from actonce.storage.open_tasks import task_digest
from actonce.storage.sqlite.archive import KEYS_PER_QUERY

WAIT_S = 60


class Bench:
    """A reader, and the means to commit batches for it."""

    def __init__(self, reader, commit):
        self.reader = reader
        self._commit = commit
        self._number = 1 << 60

    def commit(self, *rows, deletes=(), blobs=()):
        """Returns the change number of the last row."""
        writes = tuple(RowWrite(number, one, blobs) for number, one in enumerate(rows, self._number + 1))
        self._number += len(rows)
        self._commit(ArchiveBatch(writes=writes, deletes=deletes, head=b"head"))
        return self._number


@pytest.fixture(params=["sqlite", "simulated"])
def bench(request, tmp_path):
    if request.param == "simulated":
        archive = SimArchive()
        yield Bench(archive, archive.commit)
        return
    journal, _ = opened(tmp_path)

    def commit(batch):
        durable = threading.Event()
        journal.append([], durable.set, batch)
        assert durable.wait(WAIT_S)

    yield Bench(journal.archive, commit)
    journal.close()


def row(key, *, kind="reply", state="done", stamp=1, flags=0, checksum=b"sum"):
    return ArchiveRow(
        key=key, kind=kind, state=state, stamp=stamp, flags=flags, effects="posted", checksum=checksum, data=b"\0data"
    )


def keys(rows):
    return [one.key for one in rows]


def test_an_empty_archive(bench):
    bench.commit()
    reader = bench.reader
    assert (reader.get("a"), reader.checksums(["a"]), reader.refers_to(b"1")) == (None, {}, False)
    assert reader.changes(0, 9) == reader.blob_refs(b"", 9) == reader.rows_between("", "z", 9) == []


def test_rows_come_back_as_written_and_unverified(bench):
    rows = [row("t\0ü🦩", stamp=2**63 - 1, flags=5), row("t"), row("T", kind="", state=LIVE)]
    bench.commit(*rows)
    assert [bench.reader.get(one.key) for one in rows] == rows
    assert bench.reader.get("t\0") is None


def test_a_replaced_row_moves_to_the_end_of_the_feed_and_a_deleted_one_leaves_it(bench):
    third = bench.commit(row("a"), row("b"), row("c"))
    fourth = bench.commit(row("a", state="failed", checksum=b"new"), deletes=("b", "unknown"))
    reader = bench.reader
    assert reader.changes(0, 9) == [RowChange(third, "c", b"sum"), RowChange(fourth, "a", b"new")]
    assert (keys(reader.changes(0, 1)), keys(reader.changes(third, 9)), reader.changes(fourth, 9)) == (["c"], ["a"], [])
    assert reader.checksums(["a", "b"]) == {"a": b"new"}
    assert keys(reader.by_state("reply", "done", None, 9, reverse=False)) == ["c"]


def test_checksums_of_more_keys_than_one_query_takes(bench):
    names = [f"t{number}" for number in range(2 * KEYS_PER_QUERY + 1)]
    bench.commit(*map(row, names))
    assert bench.reader.checksums(["absent", *names]) == dict.fromkeys(names, b"sum")


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("listing", ["by_state", "flagged"])
def test_pages_are_ordered_by_stamp_then_key(bench, listing, reverse):
    positions = [(1, "z"), (2, "a"), (2, "b"), (2, "\uffff"), (2, "🦩"), (10, "c")]
    others = [row("kind", kind="other"), row("state", state="failed", flags=8)]
    bench.commit(*others, *(row(key, stamp=stamp, flags=3) for stamp, key in positions[::2] + positions[1::2]))
    selection = ("reply", "done") if listing == "by_state" else (2 | 4,)
    found = []
    while page := getattr(bench.reader, listing)(*selection, found[-1] if found else None, 2, reverse=reverse):
        assert len(page) == 2
        found += [(one.stamp, one.key) for one in page]
    assert found == sorted(positions, reverse=reverse)


def test_key_ranges_exclude_their_bounds(bench):
    bench.commit(row("m\0c", state="removed"), *(row(key, state=LIVE) for key in ("m\1", "m\0ü", "m", "m\0b", "m\0")))
    reader = bench.reader
    assert keys(reader.live_rows("m", "m\1", 9, reverse=False)) == ["m\0", "m\0b", "m\0ü"]
    assert keys(reader.live_rows("m", "m\1", 2, reverse=True)) == ["m\0ü", "m\0b"]
    assert keys(reader.rows_between("m\0", "m\1", 9)) == ["m\0b", "m\0c", "m\0ü"]
    assert keys(reader.rows_between("m\0", "m\1", 1)) == ["m\0b"]


def test_blob_references_follow_their_rows(bench):
    reader = bench.reader
    bench.commit(row("a"), blobs=(b"3", b"1"))
    bench.commit(row("b"), blobs=(b"1", b"2"))
    assert (reader.blob_refs(b"", 9), reader.blob_refs(b"1", 1)) == ([b"1", b"2", b"3"], [b"2"])
    bench.commit(row("a"))
    assert (reader.refers_to(b"1"), reader.refers_to(b"3")) == (True, False)
    bench.commit(deletes=("b",))
    assert reader.blob_refs(b"", 9) == []


def open_row(task, *, stamp, due_ms=NEVER, conversation="", awaits=AWAITS_SIGNAL):
    entry = OpenTask(stamp, task, stamp, "reply", due_ms, awaits, conversation, task_digest(task))
    return replace(row(f"t{task}", state="open", stamp=stamp), open_task=entry)


def test_the_index_of_open_rows_follows_writes_and_deletions(bench):
    def tasks(order, *start):
        return "".join(one.task for one in bench.reader.open_tasks(order, start, 9))

    rows = [
        open_row("a", stamp=3, due_ms=5, awaits=""),
        open_row("ü", stamp=2, conversation="x"),
        open_row("c", stamp=2),
    ]
    bench.commit(*rows, row("td"))
    assert bench.reader.open_tasks(OpenOrder.DIGEST, (task_digest("ü"),), 1) == [rows[1].open_task]
    assert (tasks(OpenOrder.AGE, 0), tasks(OpenOrder.AGE, 2, "ü")) == ("cüa", "üa")
    assert (tasks(OpenOrder.DUE, "reply"), tasks(OpenOrder.DUE, "reply", 6)) == ("acü", "cü")
    assert tasks(OpenOrder.CONVERSATION, "\0") == "ü"
    assert keys(bench.reader.awaiting_signal((9, "t"), 9)) == ["tü", "tc"]
    assert keys(bench.reader.awaiting_signal((2, "tü"), 9)) == ["tc"]
    assert [bench.reader.asked_of_open(skip) for skip in (0, 2, 3)] == [2, 3, None]
    bench.commit(row("ta"), open_row("c", stamp=7), deletes=("tü",))
    assert (tasks(OpenOrder.AGE, 0), bench.reader.asked_of_open(0)) == ("c", 7)


def test_small_rows_leave_out_large_and_absent_ones(bench):
    bench.commit(row("small"), row("other"), replace(row("large"), data=b"\0data!"))
    assert bench.reader.small_rows(["large", "absent", "small"], 5) == {"small": (b"sum", b"\0data")}


def with_terms(key, stamp, *terms):
    return replace(row(key, stamp=stamp), search_terms=terms)


def test_rows_are_found_by_all_their_search_terms_newest_first(bench):
    bench.commit(with_terms("a", 1, b"x", b"y"), with_terms("b", 2, b"x"), with_terms("c", 2, b"y", b"x"), row("d"))
    reader, newest = bench.reader, (NEVER, "")
    assert keys(reader.with_terms([b"x"], newest, 9)) == ["c", "b", "a"]
    assert keys(reader.with_terms([b"x"], (2, "c"), 1)) == ["b"]
    assert keys(reader.with_terms([b"x", b"y"], newest, 9)) == ["c", "a"]
    assert reader.with_terms([b"x", b"z"], newest, 9) == []

    bench.commit(with_terms("a", 1, b"z"), row("b", stamp=2), deletes=("c",))
    assert reader.with_terms([b"x"], newest, 9) == reader.with_terms([b"y"], newest, 9) == []
    assert keys(reader.with_terms([b"z"], newest, 9)) == ["a"]


def test_a_search_for_two_common_terms_reads_few_other_rows(bench):
    wanted = {0, 511, 512, 1_300, 2_999}

    def terms_of(number):
        return (b"x", b"y") if number in wanted else (b"xy"[number % 2 :][:1],)

    bench.commit(*(with_terms(f"t{number}", number, *terms_of(number)) for number in range(3_000)))
    stamps, before = [], (NEVER, "")
    while page := bench.reader.with_terms([b"x", b"y"], before, 2):
        stamps += [found.stamp for found in page]
        before = (page[-1].stamp, page[-1].key)
    assert [stamp for stamp in stamps if stamp in wanted] == sorted(wanted, reverse=True)
    assert len(stamps) <= len(wanted) + 6
