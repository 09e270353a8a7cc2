"""Extends the partition report (`partition_report.py`) from the resident tasks to the archived ones. Read-only.

The archive flags a row as *disputed* if more than one claim recorded something for its task, or one of its effects was
in doubt. Only those rows can have anything to report. The rows, and their order, are the same on all replicas with
equal archives, so the report is too.
"""

from __future__ import annotations

from collections import defaultdict
from functools import partial
from operator import itemgetter
from typing import Any

from actonce.core.archive import RowFlag
from actonce.facade.status import counts, partition_report
from actonce.facade.status.steps import Steps
from actonce.features.memory.service import Memory
from actonce.storage.archive_rows import read_contents, subject
from actonce.storage.ledger import Ledger
from actonce_crdt import State

ROWS_MAX = 5_000
"""Only the most recently submitted disputed tasks are examined. The report says how many are left out."""

SORT_KEYS = {"ran_twice": "task", "doubled": "effect", "doubts": "effect"}
"""The sections that are about tasks, and the field that orders each."""


def report(ledger: Ledger, memory: Memory, *, limit: int | None = None) -> Steps[dict[str, Any]]:
    """The report on the resident and the archived tasks. One that is archived meanwhile appears once.

    `limit` lowers the number of archived tasks that are examined.
    """
    limit = ROWS_MAX if limit is None else min(limit, ROWS_MAX)
    state = ledger.state
    unsettled_intents = (state.effects[key].intent for key in counts.unsettled_effects(state))
    unsettled_tasks = (intent.task for intent in unsettled_intents if intent)
    # These tasks are noted before the first yield, so their rows are skipped even if they are archived meanwhile.
    resident = ledger.residency.rows.disputed.union(state.disputes.disputed, unsettled_tasks)
    disputed_rows = ledger.archive.head.disputed - len(ledger.residency.rows.disputed)
    on_resident = yield from partition_report.read_report(state, memory.store, view_of=partial(_view_of, ledger))
    on_resident["memory"] += partition_report.text_clashes(memory.texts)
    on_archived: dict[str, list[partition_report.Row]] = defaultdict(list)
    examined = 0
    left_out = 0
    for row in ledger.archive.flagged(RowFlag.DISPUTED, reverse=True):
        yield
        if subject(row.key) in resident:
            continue
        if examined == limit:
            left_out = max(1, disputed_rows - examined)  # at least this row is left out
            break
        examined += 1
        view = read_contents(row.data).view()
        keys = sorted({*view.disputes.disputed, *view.disputes.unanswered})
        for name in SORT_KEYS:
            on_archived[name] += partition_report.SECTIONS[name](view, keys)
    sections = {}
    for name, sort_key in SORT_KEYS.items():
        sections[name] = sorted(on_resident[name] + on_archived[name], key=itemgetter(sort_key))
    return {**on_resident, **sections, "not_looked_at": on_resident["not_looked_at"] + left_out}


def _view_of(ledger: Ledger, key: str) -> State:
    """A state that holds the task or the effect with this key."""
    if key in ledger.tasks:
        return ledger.view_of(key)
    view = ledger.residency.view_of_effect(key)
    return view if key in view.effects else ledger.view_of(key)
