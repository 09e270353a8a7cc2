"""Finds resident and archived tasks by the start of their id or key, in the order of their ids. Read-only.

The archive's index of keys gives one range for the text as an id, and one for each kind with the text as a key. So a
page costs what it returns, however large the archive is. As in `paging`, the resident tasks are noted at the start and
their rows are skipped, so a task that is archived meanwhile appears once.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from typing import NamedTuple

from actonce.core.archive import ArchiveRow
from actonce.facade.status.paging import Match, Page, Source, task_view
from actonce.facade.status.selection import Cursor, Selection
from actonce.facade.status.steps import Steps, slices
from actonce.storage.archive import Archive
from actonce.storage.archive_rows import is_incomplete, subject, task_key
from actonce.storage.ledger import Ledger
from actonce_crdt import State

UNMATCHED_MAX = 2_000
"""After this many archived tasks that the other filters exclude, the page ends early."""
_LAST_CHARACTER = "\U0010ffff"


class _Candidate(NamedTuple):
    task: str
    row: ArchiveRow | None
    """None for a task that was resident at the start."""


def search_page[Row](
    ledger: Ledger, selection: Selection, source: Source, matches: Callable[[State, str], Iterable[Match[Row]]]
) -> Steps[Page[Row]]:
    """Read one page of the tasks that `selection.search` finds. The arguments are those of `paging.read_page`."""
    rows: list[Row] = []
    last = selection.cursor
    unmatched = 0
    if selection.limit <= 0:
        return Page(rows)
    candidates = yield from _candidates(ledger, selection, source)
    for task, row in candidates:
        yield
        if _passes(ledger, task, row, selection, source):
            for match in matches(task_view(ledger, task, row), task):
                if len(rows) == selection.limit:
                    return Page(rows, last)
                rows.append(match.build())
                last = Cursor(0, task)
        elif row is not None:
            unmatched += 1
            if unmatched > UNMATCHED_MAX:
                return Page(rows, Cursor(0, task))
    return Page(rows)


def _passes(ledger: Ledger, task: str, row: ArchiveRow | None, selection: Selection, source: Source) -> bool:
    """The filters that can be decided without decoding the row."""
    if row is None:
        submission = ledger.task(task).task
        return submission is not None and _is_selected(selection, kind=submission.kind, stamp=submission.stamp)
    if is_incomplete(row) or (source.states is not None and not source.states(row.kind, row.state)):
        return False
    return _is_selected(selection, kind=row.kind, stamp=row.stamp)


def _is_selected(selection: Selection, *, kind: str, stamp: int) -> bool:
    return selection.kind in (None, kind) and selection.since <= stamp < selection.until


def _candidates(ledger: Ledger, selection: Selection, source: Source) -> Steps[Iterator[_Candidate]]:
    """Return the tasks behind the cursor whose id or key starts with the text, ordered by id."""
    text = selection.search
    after = selection.cursor.task if selection.cursor is not None else ""
    resident = yield from source.resident()
    streams: list[Iterable[_Candidate]] = []
    for batch in slices(chain(*resident.runs)):
        # The cheap test for a substring spares most tasks the call of `is_found`.
        found = sorted(task for _, task in batch if text in task and task > after and is_found(task, text))
        if found:
            streams.append(_Candidate(task, None) for task in found)
        yield
    for prefix in _prefixes(ledger.archive, selection, source):
        yield
        rows = _rows_with_prefix(ledger.archive, prefix, after)
        stream = (_Candidate(subject(row.key), row) for row in rows if subject(row.key) not in resident.noted)
        if (first := next(stream, None)) is not None:
            streams.append(chain([first], stream))
    return heapq.merge(*streams, key=lambda candidate: candidate.task)


def is_found(task: str, text: str) -> bool:
    """Whether the id, which is usually "kind/key", or its key starts with the text."""
    return task.startswith(text) or task.partition("/")[2].startswith(text)


def _prefixes(archive: Archive, selection: Selection, source: Source) -> list[str]:
    """Return the prefixes of the ids to read. None starts with another, so no row is read twice."""
    text = selection.search
    prefixes = set()
    for kind in _kinds_with_wanted_rows(archive, selection, source):
        prefixes.add(f"{kind}/{text}")  # the text as the start of a key
        # The text as the start of an id. The ids of a schedule's occurrences have a colon after the kind.
        for start in (f"{kind}/", f"{kind}:"):
            if start.startswith(text):
                prefixes.add(start)
            elif text.startswith(start):
                prefixes.add(text)

    def is_covered(prefix: str) -> bool:
        return any(prefix != other and prefix.startswith(other) for other in prefixes)

    return [prefix for prefix in sorted(prefixes) if not is_covered(prefix)]


def _kinds_with_wanted_rows(archive: Archive, selection: Selection, source: Source) -> set[str]:
    kinds = set()
    for kind, state in archive.head.rows:
        is_selected_kind = bool(kind) and selection.kind in (None, kind)
        if is_selected_kind and (source.states is None or source.states(kind, state)):
            kinds.add(kind)
    return kinds


def _rows_with_prefix(archive: Archive, prefix: str, after: str) -> Iterator[ArchiveRow]:
    key = task_key(prefix)
    # `rows_between` excludes its lower bound, and the prefix may itself be an id.
    if prefix > after and (exact := archive.get(key)) is not None:
        yield exact
    yield from archive.rows_between(max(key, task_key(after)), key + _LAST_CHARACTER)
