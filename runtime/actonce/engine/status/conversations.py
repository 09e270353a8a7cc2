"""Reports on conversations, as JSON-like values, read in small steps."""

from __future__ import annotations

import heapq
from collections.abc import Sequence
from itertools import islice
from typing import Any

from actonce.core.times import moment
from actonce.engine.status import memory as memory_report
from actonce.engine.status.blobs import show_value
from actonce.engine.status.previews import turn_preview
from actonce.engine.status.steps import Steps
from actonce.features.conversations.deletion import last_active_ms
from actonce.features.conversations.failure_log import Failed, FailureLog
from actonce.features.conversations.taking import taken_by
from actonce.features.memory.scopes import AFTER_SCOPES, CONVERSATION_INDEX, local_name, scope_of
from actonce.features.memory.service import Memory
from actonce.model.conversations import split_conversation
from actonce.storage.ledger import Ledger
from actonce.tasks.turns.queues import TurnQueues
from actonce_crdt import place

QUEUES_PER_STEP = 256
NAMES_MAX = 100
"""Names that one answer about a conversation holds."""
OVERVIEW_MEMBERS_MAX = 1_000
"""Members of each collection in such an answer."""


def conversations(
    ledger: Ledger, memory: Memory, queues: TurnQueues, *, prefixes: Sequence[str], after: str, limit: int
) -> Steps[list[dict[str, Any]]]:
    """The first `limit` conversations behind the id `after` that have memory or unfinished turns, by id.

    Only ids that start with one of `prefixes` are listed.
    """
    found: set[str] = set()
    for prefix in prefixes:
        found.update((yield from _ids(memory, queues, prefix=prefix, after=after, limit=limit)))
    rows = []
    for conversation in sorted(found)[:limit]:
        row = _row(ledger, memory, queues, conversation)
        turn = row["current_turn"] or row["last_turn"]
        rows.append({**row, "message": turn_preview(ledger, ledger.task(turn))["message"] if turn else None})
        yield
    return rows


def id_prefixes(*, kind: str | None, search: str, kinds: Sequence[str]) -> list[str]:
    """The starts of the ids of the conversations of `kind`, or of any kind, whose id or key starts with `search`."""
    if kind is None:
        return [search, *(f"{one}/{search}" for one in kinds)] if search else [""]
    start = f"{kind}/"
    if start.startswith(search):
        return [start]
    return [start + search, search] if search.startswith(start) else [start + search]


def _ids(memory: Memory, queues: TurnQueues, *, prefix: str, after: str, limit: int) -> Steps[list[str]]:
    is_id = prefix > after and memory.store.cell(place("m", CONVERSATION_INDEX, prefix), partial=True).values(0)
    found = [prefix] if is_id else []
    for conversation, state in memory.store.scan("m", CONVERSATION_INDEX, after=max(after, prefix)):
        if len(found) >= limit or not conversation.startswith(prefix):
            break
        if state.values(0):
            found.append(conversation)
        yield
    dormant: dict[str, None] = {}
    resident = list(queues.conversations)
    for conversation in queues.dormant_conversations(max(after, prefix)):
        if len(dormant) > limit or not conversation.startswith(prefix):
            break
        dormant[conversation] = None
        yield
    busy = iter({*resident, *dormant, *queues.conversations} if dormant else resident)
    while some := list(islice(busy, QUEUES_PER_STEP)):
        last = found[-1] if found and len(found) >= limit else None
        new = sorted(one for one in some if one > after and one.startswith(prefix) and (last is None or one < last))
        if new:
            found = list(dict.fromkeys(heapq.merge(found, new)))[:limit]
        yield
    return found


def _row(ledger: Ledger, memory: Memory, queues: TurnQueues, conversation: str) -> dict[str, Any]:
    kind, key = split_conversation(conversation)
    activity = memory.store.cell(place("m", CONVERSATION_INDEX, conversation), partial=True)
    queues.load(conversation)
    active_ms = last_active_ms(activity)
    return {
        "conversation": conversation,
        "kind": kind,
        "key": key,
        "open_turns": len(ledger.tasks.turns_of(conversation)),
        "current_turn": queues.head(conversation),
        "last_turn": next((cell.task for cell in activity.values(0) if cell.task), None),
        "last_active": moment(active_ms / 1000) if active_ms is not None else None,
    }


def _failure(ledger: Ledger, failed: Failed) -> dict[str, Any]:
    submissions = (ledger.task(task).task for task in (failed.task, *taken_by(ledger, failed.task)))
    messages = [show_value(one.payload) for one in submissions if one is not None]
    return {"task": failed.task, "cause": failed.cause, "error": failed.error, "messages": messages}


def conversation(
    ledger: Ledger, memory: Memory, queues: TurnQueues, conversation: str, now_ms: int, *, name: str | None, after: str
) -> Steps[dict[str, Any] | None]:
    """A conversation with its "failures" and its "memory", as `memory.recall` gives that. None if it is unknown.

    Without `name`, `after` is a name, and "next" is set if there are more. With it, `after` is the "next" of that
    name's previous page.
    """
    row = _row(ledger, memory, queues, conversation)
    if not row["open_turns"] and row["last_active"] is None:
        return None
    row["failures"] = []
    for failed in FailureLog(memory, conversation).standing(ledger):
        row["failures"].append(_failure(ledger, failed))
        yield
    scope = scope_of(conversation)
    if name is None:
        listed = yield from memory_report.names(memory, scope, now_ms, NAMES_MAX + 1, scope + max(after, AFTER_SCOPES))
        names = list(dict.fromkeys(one["name"] for one in listed))
        if len(names) > NAMES_MAX:
            row["next"] = local_name(names[NAMES_MAX - 1])
        pages = {
            one: memory_report.recall(memory, one, now_ms, limit=OVERVIEW_MEMBERS_MAX) for one in names[:NAMES_MAX]
        }
    else:
        pages = {scope + name: memory_report.recall(memory, scope + name, now_ms, after=after)}
    row["memory"] = {}
    for stored, steps in pages.items():
        page = yield from steps
        if page is not None:
            row["memory"][local_name(stored)] = {**page, "name": local_name(stored)}
    return row
