"""Finds the children that releases 0.1.0 and 0.2.0 have spawned. Those kept neither a record nor a list of them."""

from __future__ import annotations

from collections.abc import Callable

from actonce.features.legacy.records import record
from actonce.features.replay.history import History
from actonce.features.replay.records import Group, Record, input_digest
from actonce.tasks.children import child_key
from actonce.tasks.intake.inbox import task_id
from actonce_crdt import Task

GAP_MAX = 16
"""The search ends after this many unused numbers."""


def children_without_records(
    history: History, group: Group, last_number: int, submission: Callable[[str], Task | None]
) -> list[Record]:
    """Return legacy records for the children of this kind and scope that exist, but have none. On the engine thread.

    It tries the ids in turn. Their numbers have gaps, because those releases numbered all kinds together.

    Args:
        last_number: the number that the next new child would get.
        submission: looks a task up by its id.
    """
    found = []
    number = 1
    while number <= last_number + GAP_MAX:
        task = task_id(group.target, child_key(history.task, f"{group.scope}#{number}"))
        child = None if task in history.records else submission(task)
        if child is not None:
            made = record(group, task, history.moment_at(child.stamp), input_digest(child.payload), number=number)
            made.has_acted = True
            found.append(made)
            last_number = max(last_number, number)
        number += 1
    return found
