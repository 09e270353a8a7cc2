"""Reads one page of a listing over the resident and the archived tasks, newest submission first. Read-only.

The resident tasks and the archive's indexes each give sorted streams of *candidates*, which are merged. The caller's
function `matches` turns a candidate into rows of the listing, such as one for each of the task's effects. (An
`ArchiveRow` is something else: the stored form of one archived task.)

The read takes many steps, and a task may be archived between them. So the resident tasks are noted at the start, and
their archive rows are skipped. Thus such a task appears exactly once. Its place depends only on its submission, so the
same holds from page to page.

Not promised: a task that is submitted or retried while the listing is read may be missing from it.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left
from collections.abc import Callable, Container, Iterable, Iterator
from dataclasses import dataclass
from itertools import chain
from typing import NamedTuple

from actonce.core.archive import ArchiveRow, Position, RowFlag
from actonce.facade.status.selection import Cursor, Selection
from actonce.facade.status.steps import Steps, slices
from actonce.storage.archive import Archive
from actonce.storage.archive_rows import is_incomplete, read_contents, subject, task_key
from actonce.storage.ledger import Ledger
from actonce_crdt import State

UNMATCHED_MAX = 10_000
"""After this many archived tasks without a match, the page ends early."""


@dataclass(frozen=True, slots=True)
class Page[Row]:
    """Rows, and where the next page starts. A page may be short, or empty, and still have a successor."""

    rows: list[Row]
    next: Cursor | None = None


@dataclass(frozen=True, slots=True)
class Match[Row]:
    """A row that passes the filters. It is built only if it lies on the page."""

    build: Callable[[], Row]
    effect_stamp: int = 0
    effect: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Resident:
    """The resident tasks that can match, as they were when the read began."""

    runs: list[list[Position]]
    """Sorted lists of (stamp of the submission, id). Only tasks of the selected kind are in them."""
    noted: Container[str]
    """The tasks whose archive rows are skipped: those in `runs`, and maybe other resident ones."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Source:
    """The resident tasks and the archive rows that can match."""

    resident: Callable[[], Steps[Resident]]
    states: Callable[[str, str], bool] | None
    """Selects rows by their kind and state. None stands for the disputed rows, whatever their state."""
    needs_effects: bool = False
    effect_label: str = ""
    """Selects rows that have this in `ArchiveRow.effects`."""
    link: str = ""
    """Selects the rows of one conversation by its `conversation_link`, in place of `states`."""
    searches: tuple[tuple[bytes, ...], ...] = ()
    """Without a link, selects the rows that have all search terms of one of these."""
    awaiting_signal: bool = False
    """Without either, selects the rows of tasks that wait for a signal."""
    unmatched_max: int | None = None
    """Ends a page earlier than `UNMATCHED_MAX` does."""


class _Candidate(NamedTuple):
    stamp: int
    task: str
    row: ArchiveRow | None
    """None for a task that was resident at the start."""


def read_page[Row](
    ledger: Ledger, selection: Selection, source: Source, matches: Callable[[State, str], Iterable[Match[Row]]]
) -> Steps[Page[Row]]:
    """Read one page. `matches` gives the rows of one task, newest first, from a state that holds the task."""
    rows: list[Row] = []
    last = selection.cursor
    unmatched = 0
    if selection.limit <= 0:
        return Page(rows)
    candidates = yield from _candidates(ledger, selection, source)
    for stamp, task, archive_row in candidates:
        yield
        rows_before = len(rows)
        if archive_row is None or _may_match(archive_row, selection, source):
            for match in matches(task_view(ledger, task, archive_row), task):
                place = Cursor(stamp, task, match.effect_stamp, match.effect)
                if last is not None and place >= last:  # an earlier page has listed it
                    continue
                if len(rows) == selection.limit:
                    return Page(rows, last)
                rows.append(match.build())
                last = place
        if archive_row is not None and len(rows) == rows_before:
            unmatched += 1
            if unmatched > (source.unmatched_max or UNMATCHED_MAX):
                return Page(rows, Cursor(stamp, task))
    return Page(rows)


def _may_match(row: ArchiveRow, selection: Selection, source: Source) -> bool:
    """Whether an archived task can match, judged by its index columns so that the row need not be decoded."""
    if is_incomplete(row) or selection.kind not in (None, row.kind):
        return False
    # The index of search terms gives rows in any state.
    if source.searches and source.states is not None and not source.states(row.kind, row.state):
        return False
    if source.needs_effects and not row.effects:
        return False
    return source.effect_label in row.effects


def task_view(ledger: Ledger, task: str, row: ArchiveRow | None) -> State:
    """A state that holds the task, which may have become resident since its row was read."""
    if row is None or ledger.state.knows(task):
        return ledger.view_of(task)
    return read_contents(row.data).view()


def _candidates(ledger: Ledger, selection: Selection, source: Source) -> Steps[Iterator[_Candidate]]:
    """The tasks in the selected time range, newest first, from the task of the cursor on."""
    below = (selection.until, "")
    if selection.cursor is not None:
        # The bound is exclusive. The "\0" includes the cursor's own task, which may have further rows.
        below = min(below, (selection.cursor.stamp, selection.cursor.task + "\0"))
    below_stamp, below_task = below
    resident = yield from source.resident()
    streams: list[Iterable[_Candidate]] = [_newest_first(run, selection.since, below) for run in resident.runs]
    for rows in _scans(ledger.archive, selection, source, (below_stamp, task_key(below_task))):
        yield
        stream = _archived(rows, resident.noted, selection.since)
        # Each scan is begun in a step of its own. Otherwise `heapq.merge` would begin them all in one.
        if (first := next(stream, None)) is not None:
            streams.append(chain([first], stream))
    return heapq.merge(*streams, key=lambda candidate: (candidate.stamp, candidate.task), reverse=True)


def resident_among(ledger: Ledger, tasks: Iterable[str], selection: Selection) -> Steps[Resident]:
    """Sort these resident tasks for a listing. `tasks` is read over several steps, and may repeat a task."""
    noted: set[str] = set()
    runs = []
    for batch in slices(tasks):
        new = set(batch) - noted
        noted |= new
        run = []
        for task in new:
            kind, stamp = _kind_and_stamp(ledger, task)
            if selection.kind in (None, kind):
                run.append((stamp, task))
        runs.append(sorted(run))
        yield
    return Resident(runs=runs, noted=noted)


def _kind_and_stamp(ledger: Ledger, task: str) -> tuple[str, int]:
    submission = ledger.task(task).task
    if submission is not None:
        return submission.kind, submission.stamp
    # An archive row that lacks the submission is placed in the same way, so archiving does not move the task.
    records = ledger.view_of(task).entries_about(task).values()
    return "", max((record.stamp for record in records), default=0)


def _newest_first(run: list[Position], since: int, below: Position) -> Iterator[_Candidate]:
    start = bisect_left(run, (since, ""))
    end = bisect_left(run, below)
    for index in reversed(range(start, end)):
        stamp, task = run[index]
        yield _Candidate(stamp, task, None)


def _scans(archive: Archive, selection: Selection, source: Source, after: Position) -> list[Iterator[ArchiveRow]]:
    """Choose the archive's index for this source, and return its scans, each newest first from `after` on."""
    if source.link:
        return [archive.linked(source.link, after, reverse=True)]
    if source.searches:
        return [archive.with_terms(terms, after) for terms in source.searches]
    if source.awaiting_signal:
        return [archive.awaiting_signal(after)]
    if source.states is None:
        return [archive.flagged(RowFlag.DISPUTED, after, reverse=True)]
    groups = [(kind, state) for kind, state in archive.head.rows if selection.kind in (None, kind)]
    groups = [(kind, state) for kind, state in groups if source.states(kind, state)]
    return [archive.by_state(kind, state, after, reverse=True) for kind, state in groups]


def _archived(rows: Iterable[ArchiveRow], resident: Container[str], since: int) -> Iterator[_Candidate]:
    for row in rows:
        if row.stamp < since:
            return
        if subject(row.key) not in resident:
            yield _Candidate(row.stamp, subject(row.key), row)
