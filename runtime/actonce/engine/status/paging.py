"""One page of a listing over the resident and the archived tasks, newest submission first. Read-only.

The resident tasks are noted at the start, and their archive rows are skipped. So a task that is archived while the page
is read appears exactly once. Its place depends only on its submission, so the same holds from page to page.

Not promised: a task that is submitted or retried while the listing is read may be missing from it.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left
from collections.abc import Callable, Container, Iterable, Iterator
from dataclasses import dataclass
from itertools import chain
from typing import Generic, NamedTuple, TypeVar

from actonce.core.archive import ArchiveRow, Position, RowFlag
from actonce.core.errors import NotSettled
from actonce.engine.status.selection import Cursor, Selection
from actonce.engine.status.steps import Steps, slices
from actonce.storage.archive import Archive
from actonce.storage.archive_rows import is_incomplete, read_contents, subject, task_key
from actonce.storage.ledger import Ledger
from actonce_crdt import State

UNMATCHED_MAX = 10_000
"""After this many archived tasks without a match, the page ends early."""

_Row = TypeVar("_Row")


@dataclass(frozen=True, slots=True)
class Page(Generic[_Row]):
    """Rows, and where the next page starts. A page may be short, or empty, and still have a successor."""

    rows: list[_Row]
    next: Cursor | None = None


@dataclass(frozen=True, slots=True)
class Match(Generic[_Row]):
    """A row that passes the filters. It is built only if it lies on the page."""

    build: Callable[[], _Row]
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
    """Selects the rows with this link, in place of `states`."""
    search_terms: tuple[bytes, ...] = ()
    """Without a link, selects the rows that have all these."""
    awaiting_signal: bool = False
    """Without either, selects the rows of tasks that wait for a signal."""


class _Candidate(NamedTuple):
    stamp: int
    task: str
    row: ArchiveRow | None
    """None for a task that was resident at the start."""


def read_page(
    ledger: Ledger, selection: Selection, source: Source, matches: Callable[[State, str], Iterable[Match[_Row]]]
) -> Steps[Page[_Row]]:
    """Read one page. `matches` gives the rows of one task, newest first, from a state that holds the task."""
    rows: list[_Row] = []
    last = selection.cursor
    unmatched = 0
    if selection.limit <= 0:
        return Page(rows)
    candidates = yield from _candidates(ledger, selection, source)
    for stamp, task, row in candidates:
        yield
        listed = len(rows)
        if row is None or _may_match(row, selection, source):
            for match in matches(task_view(ledger, task, row), task):
                place = Cursor(stamp, task, match.effect_stamp, match.effect)
                if last is not None and place >= last:
                    continue
                if len(rows) == selection.limit:
                    return Page(rows, last)
                rows.append(match.build())
                last = place
        if row is not None and len(rows) == listed:
            unmatched += 1
            if unmatched > UNMATCHED_MAX:
                return Page(rows, Cursor(stamp, task))
    return Page(rows)


def _may_match(row: ArchiveRow, selection: Selection, source: Source) -> bool:
    """Decided from the index columns, without decoding the row."""
    if is_incomplete(row) or selection.kind not in (None, row.kind):
        return False
    if source.search_terms and source.states is not None and not source.states(row.kind, row.state):
        return False
    return (bool(row.effects) or not source.needs_effects) and source.effect_label in row.effects


def task_view(ledger: Ledger, task: str, row: ArchiveRow | None) -> State:
    """A state that holds the task, which may have become resident since its row was read."""
    if row is None or ledger.state.knows(task):
        return ledger.view_of(task)
    return read_contents(row.data).view()


def _candidates(ledger: Ledger, selection: Selection, source: Source) -> Steps[Iterator[_Candidate]]:
    """The tasks in the selected time range, newest first, from the task of the cursor on."""
    below = (selection.until, "")
    if selection.cursor is not None:
        below = min(below, (selection.cursor.stamp, selection.cursor.task + "\0"))
    resident = yield from source.resident()
    streams: list[Iterable[_Candidate]] = [_newest_first(run, selection.since, below) for run in resident.runs]
    for rows in _scans(ledger.archive, selection, source, (below[0], task_key(below[1]))):
        yield
        stream = _archived(rows, resident.noted, selection.since)
        if (first := next(stream, None)) is not None:
            streams.append(chain([first], stream))
    return heapq.merge(*streams, key=lambda candidate: (candidate.stamp, candidate.task), reverse=True)


def resident_among(ledger: Ledger, tasks: Iterable[str], selection: Selection) -> Steps[Resident]:
    """Put tasks that were resident in order. `tasks` is read over several turns, and may repeat a task."""
    noted: set[str] = set()
    runs = []
    for some in slices(tasks):
        new = set(some) - noted
        noted |= new
        found = ((task, *_kind_and_stamp(ledger, task)) for task in new)
        runs.append(sorted((stamp, task) for task, kind, stamp in found if selection.kind in (None, kind)))
        yield
    return Resident(runs=runs, noted=noted)


def _kind_and_stamp(ledger: Ledger, task: str) -> tuple[str, int]:
    submission = ledger.task(task).task
    if submission is not None:
        return submission.kind, submission.stamp
    records = ledger.view_of(task).entries_about(task).values()  # as in an archive row that lacks the submission
    return "", max((record.stamp for record in records), default=0)


def _newest_first(run: list[Position], since: int, below: Position) -> Iterator[_Candidate]:
    for index in reversed(range(bisect_left(run, (since, "")), bisect_left(run, below))):
        stamp, task = run[index]
        yield _Candidate(stamp, task, None)


def check_linked(archive: Archive) -> None:
    """
    Raises:
        NotSettled: the index by conversation is incomplete.
    """
    if not archive.is_linked:
        raise NotSettled("this replica is still indexing the tasks of an earlier release by conversation: try again")


def _scans(archive: Archive, selection: Selection, source: Source, after: Position) -> list[Iterator[ArchiveRow]]:
    if source.link:
        check_linked(archive)
        return [archive.linked(source.link, after, reverse=True)]
    if source.search_terms:
        return [archive.with_terms(source.search_terms, after)]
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
