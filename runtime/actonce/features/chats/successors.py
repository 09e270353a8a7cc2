"""Finds what has followed a chat's turn, from the stored entries alone. Read-only.

A request marks the turns that it replaces: see `replacements.py`. Releases up to 0.5.0 did not, so `has_replacement`
reads that from the keys, notes and payloads of later turns.
"""

from __future__ import annotations

import heapq
import re
from collections.abc import Iterator
from itertools import islice

from actonce.features.waits.questions import Reply, Sent, read_notes
from actonce.model.failures import is_success_or_merged
from actonce.storage.archive_rows import conversation_link, subject, task_key
from actonce.storage.ledger import Ledger
from actonce.tasks.turns.queues import TurnQueues, was_said
from actonce_crdt import Task, TaskState, is_erased, parse_ref, same_value, unpack_value

CHAT_KEY = re.compile(r"(?P<message>[0-9a-f]{24})(-\d+)?|(?P<fingerprint>[0-9a-f]{16})-.+")
"""The keys that the routes for stock clients make. The reruns of a message have the same named group."""
UNNAMED = "single-"
"""Begins the key of a conversation that no request has named."""
LATER_MESSAGES_MAX = 50


def later_messages(ledger: Ledger, queues: TurnQueues, turn: Task, conversation: str) -> Iterator[Task]:
    """The user's messages that follow a turn, oldest first."""
    resident = {task: ledger.task(task).task for task in queues.resident_turns(conversation)}
    places = sorted((one.stamp, task) for task, one in resident.items() if one is not None)
    rows = ledger.archive.linked(conversation_link(conversation), (turn.stamp, task_key(turn.key)))
    archived = ((row.stamp, subject(row.key)) for row in rows if subject(row.key) not in resident)
    for stamp, task in heapq.merge(places, archived):
        if (stamp, task) > (turn.stamp, turn.key) and was_said(state := ledger.task(task)) and state.task is not None:
            yield state.task


def has_replacement(ledger: Ledger, queues: TurnQueues, state: TaskState) -> bool:
    """Whether a later message regenerates, edits or repeats this turn, which has ended without success."""
    assert state.task is not None
    assert state.done is not None
    turn = state.task
    if state.conversation.startswith(f"{turn.kind}/{UNNAMED}") and _has_later_equal_request(ledger, queues, turn):
        return True
    is_recent = True  # no message has been answered since
    for message in islice(later_messages(ledger, queues, turn, state.conversation), LATER_MESSAGES_MAX):
        if _replaces(ledger, message, turn, may_repeat=is_recent and message.stamp > state.done.stamp):
            return True
        is_recent = is_recent and not is_success_or_merged(ledger.task(message.key).done)
    return False


def _chat_key(turn: Task) -> re.Match[str] | None:
    return CHAT_KEY.fullmatch(turn.key.partition("/")[2])


def _has_later_equal_request(ledger: Ledger, queues: TurnQueues, turn: Task) -> bool:
    """Search all conversations, since each unnamed request has its own. Later requests have lower keys."""
    key = _chat_key(turn)
    if key is None or not key["fingerprint"]:
        return False
    prefix = f"{turn.kind}/{key['fingerprint']}-"
    if next(ledger.archive.rows_between(task_key(prefix), task_key(turn.key)), None) is not None:
        return True
    return any(prefix < other < turn.key for other in queues.resident)


def _replaces(ledger: Ledger, message: Task, turn: Task, *, may_repeat: bool) -> bool:
    key, turn_key = _chat_key(message), _chat_key(turn)
    if key is None or is_erased(ledger.task(message.key)):  # the app has submitted it, or the chat is being deleted
        return False
    if turn_key is not None and key.groupdict() == turn_key.groupdict():
        return True
    if may_repeat and same_value(message.payload, turn.payload):
        return True
    sent = dict(read_notes(ledger.view_of(message.key), message.key, Sent)).get("")
    if sent is not None:  # the AI SDK says what it replaces
        return sent.replaces is not None and sent.replaces <= (turn.stamp, turn.key)
    ids = _message_ids(ledger, message)
    if turn_key is None or not (ids or key["fingerprint"]):
        return False  # its history, if any, may be the transcript, which leaves failed turns out
    if not (said := _user_messages(message)):
        return not ids.isdisjoint(_message_ids(ledger, turn))
    history, own = said[:-1], _user_messages(turn)
    return len(history) < len(own) and history == own[: len(history)]


def _message_ids(ledger: Ledger, turn: Task) -> set[str]:
    """The digests of the ids that AG-UI runs have given to a turn's message."""
    return {reply.key for _, reply in read_notes(ledger.view_of(turn.key), turn.key, Reply) if not reply.signal}


def _user_messages(turn: Task) -> list[object]:
    """The user's part of the client's history in a payload. Empty for a blob, which cannot be read here."""
    match None if parse_ref(turn.payload) is not None else unpack_value(turn.payload):
        case {"messages": list(messages)}:
            return [one for one in messages if isinstance(one, dict) and one.get("role") == "user"]
    return []
