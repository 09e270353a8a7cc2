"""Schedules as callers see them: JSON-like rows, soonest first and paused ones last."""

from __future__ import annotations

import heapq
from collections.abc import Generator

from actonce.features.memory.service import Memory
from actonce.features.schedules.store import ScheduleStore, Stored
from actonce.model.schedule import occurrence_text
from actonce.rows import ListedSchedule, Scheduled
from actonce_crdt import unpack_value


def describe(stored: Stored) -> Scheduled:
    definition = stored.definition
    head = stored.head
    return Scheduled(
        name=definition.name,
        conversation=stored.conversation or None,
        kind=definition.kind,
        payload=unpack_value(definition.payload),
        when=definition.rhythm(head.created).describe(),
        missed=definition.missed,
        overlap=definition.overlap,
        paused=head.is_paused,
        next=None if head.is_paused or head.has_ended else occurrence_text(head.due),
    )


def conversation_schedules(memory: Memory, conversation: str) -> list[Scheduled]:
    """All schedules of a conversation. Any thread."""
    return [describe(stored) for stored in _in_order(ScheduleStore(memory), conversation)]


def page(
    store: ScheduleStore, conversation: str, *, after: str, limit: int
) -> Generator[None, None, list[ListedSchedule]]:
    """A paced read of one conversation's schedules, or with "" of all."""
    if conversation:
        found = [stored for stored in _in_order(store, conversation) if stored.member > after]
        return [_listed(stored) for stored in found[:limit]]
    rows: list[ListedSchedule] = []
    for row in heapq.merge(*(store.index(kind, after) for kind in store.kinds())):
        if len(rows) == limit:
            break
        if (stored := store.at_row(row)) is not None:
            rows.append(_listed(stored))
        yield
    return rows


def _in_order(store: ScheduleStore, conversation: str) -> list[Stored]:
    return sorted(store.of_conversation(conversation), key=lambda stored: stored.member)


def _listed(stored: Stored) -> ListedSchedule:
    return {**describe(stored), "cursor": stored.member}
