"""The section `left_out` of the report: the actions that successful runs have left out. Read-only.

The archive has no index of them, because every release must derive the same flags from a row. So the newest successful
and the newest disputed rows are searched for the name of the note, and only those that hold it are decoded.
"""

from __future__ import annotations

import heapq
from itertools import chain, islice
from operator import attrgetter

from actonce.core.archive import RowFlag
from actonce.engine.status.steps import Steps, slices
from actonce.storage.archive_rows import DONE, read_contents
from actonce.storage.ledger import Ledger
from actonce_crdt import Note, Record, Step, note_fields, read_note, unpack_value

ROWS_MAX = 20_000

_SUFFIX, _ = note_fields(Note.DIFFERENCE, "", "")


def omission_in(entry: Record) -> tuple[str, str, str] | None:
    """Return the task, the action and the text, if the entry notes an action that was left out."""
    if isinstance(entry, Step) and entry.name.endswith(_SUFFIX) and entry.result:
        return entry.task, unpack_value(entry.result), read_note(entry)[1]
    return None


def read_omissions(ledger: Ledger) -> Steps[list[dict[str, str]]]:
    """Return the rows of the section."""
    found: set[tuple[str, str, str]] = set()

    def examine(entry: Record) -> None:
        if omission := omission_in(entry):
            found.add(omission)

    for steps in slices(list(ledger.state.steps.values())):
        for step in steps:
            examine(step)
        yield
    archive = ledger.archive
    by_kind = [archive.by_state(kind, state, reverse=True) for kind, state in archive.head.rows if state == DONE]
    successful = heapq.merge(*by_kind, key=attrgetter("stamp", "key"), reverse=True)
    disputed = archive.flagged(RowFlag.DISPUTED, reverse=True)
    for row in chain(islice(successful, ROWS_MAX), islice(disputed, ROWS_MAX)):
        if _SUFFIX.encode() in row.data:
            for record in read_contents(row.data).records:
                examine(record)
        yield
    return [{"task": task, "action": action, "text": text} for task, action, text in sorted(found)]
