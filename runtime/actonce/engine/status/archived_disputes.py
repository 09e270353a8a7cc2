"""Adds the archived tasks to the partition report. Read-only.

Only rows flagged as disputed can have anything to report. The rows, and their order, are the same on all replicas with
equal archives, so the report is too.
"""

from __future__ import annotations

from collections import defaultdict
from operator import itemgetter
from typing import Any

from actonce.core.archive import RowFlag
from actonce.engine.status import partition_report
from actonce.engine.status.steps import Steps
from actonce.storage.archive_rows import read_contents, subject
from actonce.storage.ledger import Ledger

ROWS_MAX = 5_000
"""Only the most recently submitted disputed tasks are examined. The report says how many are left out."""

SORT_KEYS = {"ran_twice": "task", "doubled": "effect", "doubts": "effect"}
"""The sections that are about tasks, and the field that orders each."""


def extend(report: dict[str, Any], ledger: Ledger) -> Steps[dict[str, Any]]:
    """Complete a report on the resident tasks. Start it in the turn that made `report`, before any task moves."""
    resident = frozenset(ledger.state.known_tasks())
    total = ledger.archive.head.disputed
    total -= sum(bool(row.flags & RowFlag.DISPUTED) for row in ledger.residency.rows.values())
    found: dict[str, list[partition_report.Row]] = defaultdict(list)
    examined = 0
    left_out = 0
    for row in ledger.archive.flagged(RowFlag.DISPUTED, reverse=True):
        yield
        if subject(row.key) in resident:
            continue
        if examined == ROWS_MAX:
            left_out = max(1, total - examined)
            break
        examined += 1
        view = read_contents(row.data).view()
        keys = sorted({*view.disputes.disputed, *view.disputes.unanswered})
        for name in SORT_KEYS:
            found[name] += partition_report.SECTIONS[name](view, keys)
    sections = {name: sorted(report[name] + found[name], key=itemgetter(key)) for name, key in SORT_KEYS.items()}
    return {**report, **sections, "not_looked_at": report["not_looked_at"] + left_out}
