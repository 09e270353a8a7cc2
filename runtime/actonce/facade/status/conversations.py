"""Lists conversations, and describes one with its failures and its memory, as JSON-like values. Read-only.

A conversation's id is "kind/key". It exists while it has memory or unfinished turns, and no single table lists both. So
a listing merges the ids of `CONVERSATION_INDEX`, a map in memory that the runtime keeps, with those of the queues of
turns. The names in a conversation's memory are stored with a prefix, its *scope*, which reports remove.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Sequence
from typing import Any

from actonce.core.times import moment
from actonce.facade.status import memory as memory_report
from actonce.facade.status.blobs import show_value
from actonce.facade.status.previews import turn_preview
from actonce.facade.status.steps import Steps, slices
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
"""An answer about a conversation holds at most this many names of its memory."""
OVERVIEW_MEMBERS_MAX = 1_000
"""Such an answer holds at most this many members of each collection."""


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
        message = turn_preview(ledger, ledger.task(turn))["message"] if turn else None
        rows.append({**row, "message": message})
        yield
    return rows


def id_prefixes(*, kind: str | None, search: str, kinds: Sequence[str]) -> list[str]:
    """Return the prefixes of the ids of the conversations whose id or key starts with `search`.

    A search for "ad" gives "ad" and "chat/ad" if "chat" is the only one of `kinds`. `kind` limits it to that kind.
    """
    if kind is None:
        if not search:
            return [""]
        return [search, *(f"{known_kind}/{search}" for known_kind in kinds)]
    kind_prefix = f"{kind}/"
    if kind_prefix.startswith(search):  # every id of this kind matches
        return [kind_prefix]
    as_key = kind_prefix + search
    if search.startswith(kind_prefix):
        return [as_key, search]
    return [as_key]


def _ids(memory: Memory, queues: TurnQueues, *, prefix: str, after: str, limit: int) -> Steps[list[str]]:
    """Return the first `limit` ids that start with `prefix` and sort behind `after`."""
    found = yield from _indexed_ids(memory, prefix=prefix, after=after, limit=limit)
    queued = yield from _queued_ids(queues, prefix=prefix, after=after, limit=limit)
    for batch in slices(queued, QUEUES_PER_STEP):
        wanted = [candidate for candidate in batch if candidate > after and candidate.startswith(prefix)]
        if found and len(found) >= limit:  # on a full page, an id can only displace a later one
            wanted = [candidate for candidate in wanted if candidate < found[-1]]
        if wanted:
            merged = heapq.merge(found, sorted(wanted))
            found = list(dict.fromkeys(merged))[:limit]
        yield
    return found


def _indexed_ids(memory: Memory, *, prefix: str, after: str, limit: int) -> Steps[list[str]]:
    """Return the first such ids in the index of conversations, sorted."""
    found = []
    # The scan below begins behind the prefix, which may itself be an id.
    if prefix > after and memory.store.place_state(place("m", CONVERSATION_INDEX, prefix), partial=True).values(0):
        found.append(prefix)
    for conversation, state in memory.store.scan("m", CONVERSATION_INDEX, after=max(after, prefix)):
        if len(found) >= limit or not conversation.startswith(prefix):
            break
        if state.values(0):
            found.append(conversation)
        yield
    return found


def _queued_ids(queues: TurnQueues, *, prefix: str, after: str, limit: int) -> Steps[Iterable[str]]:
    """Return ids with unfinished turns, unsorted: all that are in RAM, and the first matching ones on disk."""
    dormant: dict[str, None] = {}
    resident = list(queues.conversations)
    for conversation in queues.dormant_conversations(max(after, prefix)):
        if len(dormant) > limit or not conversation.startswith(prefix):
            break
        dormant[conversation] = None
        yield
    if not dormant:
        return resident
    # The loop has yielded, so a conversation may have moved from disk to RAM since `resident` was copied.
    return {*resident, *dormant, *queues.conversations}


def _row(ledger: Ledger, memory: Memory, queues: TurnQueues, conversation: str) -> dict[str, Any]:
    kind, key = split_conversation(conversation)
    activity = memory.store.place_state(place("m", CONVERSATION_INDEX, conversation), partial=True)
    queues.load(conversation)
    active_ms = last_active_ms(activity)
    return {
        "conversation": conversation,
        "kind": kind,
        "key": key,
        "open_turns": len(ledger.tasks.turns_of(conversation)),
        "current_turn": queues.head(conversation),
        "last_turn": next((write.task for write in activity.values(0) if write.task), None),
        "last_active": moment(active_ms / 1000) if active_ms is not None else None,
    }


def _failure(ledger: Ledger, failed: Failed) -> dict[str, Any]:
    """Describe a failed turn, with its own message and the messages that it had taken."""
    submissions = (ledger.task(task).task for task in (failed.task, *taken_by(ledger, failed.task)))
    messages = [show_value(submission.payload) for submission in submissions if submission is not None]
    return {"task": failed.task, "cause": failed.cause, "error": failed.error, "messages": messages}


def conversation(
    ledger: Ledger, memory: Memory, queues: TurnQueues, conversation: str, now_ms: int, *, name: str | None, after: str
) -> Steps[dict[str, Any] | None]:
    """Return a conversation with its "failures" and its "memory", or None if it is unknown.

    "memory" maps each name to what `memory.recall` gives for it. Without `name`, the answer holds the names that sort
    behind `after`, and "next" is set if there are more. With `name`, it holds one page of that name, and `after` is the
    "next" of the previous page.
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
        # `AFTER_SCOPES` skips the names that the runtime keeps in the conversation for its own use.
        start = scope + max(after, AFTER_SCOPES)
        listed = yield from memory_report.names(memory, scope, now_ms, NAMES_MAX + 1, start)
        names = list(dict.fromkeys(entry["name"] for entry in listed))  # a name has an entry for each of its shapes
        if len(names) > NAMES_MAX:
            row["next"] = local_name(names[NAMES_MAX - 1])
        reads = {
            stored: memory_report.recall(memory, stored, now_ms, limit=OVERVIEW_MEMBERS_MAX)
            for stored in names[:NAMES_MAX]
        }
    else:
        reads = {scope + name: memory_report.recall(memory, scope + name, now_ms, after=after)}
    row["memory"] = {}
    for stored, read in reads.items():
        page = yield from read
        if page is not None:
            row["memory"][local_name(stored)] = {**page, "name": local_name(stored)}
    return row
