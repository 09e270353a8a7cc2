"""Finds what has followed a chat's turn, from the stored entries alone. Read-only."""

from __future__ import annotations

import heapq
import re
from collections.abc import Iterator

from actonce.storage.archive_rows import conversation_link, subject, task_key
from actonce.storage.ledger import Ledger
from actonce.tasks.turns.queues import TurnQueues, was_said
from actonce_crdt import Task

CHAT_KEY = re.compile(r"(?P<message>[0-9a-f]{24})(-\d+)?|(?P<fingerprint>[0-9a-f]{16})-.+")
"""The keys that the routes for stock clients make. The reruns of a message have the same named group."""
UNNAMED = "single-"
"""Begins the key of a conversation that no request has named."""


def later_messages(ledger: Ledger, queues: TurnQueues, turn: Task, conversation: str) -> Iterator[Task]:
    """The user's messages that follow a turn, oldest first."""
    resident = {task: ledger.task(task).task for task in queues.resident_turns(conversation)}
    places = sorted((one.stamp, task) for task, one in resident.items() if one is not None)
    rows = ledger.archive.linked(conversation_link(conversation), (turn.stamp, task_key(turn.key)))
    archived = ((row.stamp, subject(row.key)) for row in rows if subject(row.key) not in resident)
    for stamp, task in heapq.merge(places, archived):
        if (stamp, task) > (turn.stamp, turn.key) and was_said(state := ledger.task(task)) and state.task is not None:
            yield state.task
