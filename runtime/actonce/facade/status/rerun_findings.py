"""Finds where a successful replay differed from an earlier run, for two sections of `actonce report`. Read-only.

`left_out` lists effects and children of an earlier run that the replay has left out. `reused` lists names in memory
from which the replay has drawn a value that another task has too. For each, the runtime has written a note of the type
`Note.DIFFERENCE` among the task's steps.

The archive has no index of these notes, because every release must derive the same flags from a row. So the newest
successful and the newest disputed rows are searched for the note's name, and only those that hold it are decoded.
"""

from __future__ import annotations

import heapq
from itertools import chain, islice
from operator import attrgetter
from typing import NamedTuple

from actonce.core.archive import RowFlag
from actonce.facade.status.steps import Steps, slices
from actonce.storage.archive_rows import DONE, read_contents
from actonce.storage.ledger import Ledger
from actonce_crdt import Note, Record, Step, note_fields, read_note, unpack_value

ROWS_MAX = 20_000
LEFT_OUT = "left_out"
REUSED = "reused"

_SUBJECTS = {LEFT_OUT: "action", REUSED: "name"}
"""The key under which a row of each section holds its subject."""
_SUFFIX, _ = note_fields(Note.DIFFERENCE, "", "")
"""The name of the `Step` entry of such a note ends with this."""


class Finding(NamedTuple):
    """One row of a section."""

    section: str
    task: str
    subject: str
    """An action's key, or a name in memory."""
    text: str


def finding_in(entry: Record) -> Finding | None:
    """Return what the entry notes for the report, if anything."""
    if not (isinstance(entry, Step) and entry.name.endswith(_SUFFIX) and entry.result):
        return None
    about = unpack_value(entry.result)
    _, text, _ = read_note(entry)
    if isinstance(about, str):
        return Finding(LEFT_OUT, entry.task, about, text)
    return Finding(REUSED, entry.task, about["name"], text)


def read_findings(ledger: Ledger) -> Steps[dict[str, list[dict[str, str]]]]:
    """Return the sections that have any rows."""
    found: set[Finding] = set()

    def examine(entry: Record) -> None:
        if finding := finding_in(entry):
            found.add(finding)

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
    sections: dict[str, list[dict[str, str]]] = {}
    for section, task, subject, text in sorted(found):
        sections.setdefault(section, []).append({"task": task, _SUBJECTS[section]: subject, "text": text})
    return sections
