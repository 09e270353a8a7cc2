"""Finds the turns of a chat that a user has replaced under releases up to 0.5.0.

A request now marks the turns that it replaces: see `features/chats/replacements.py`. Those releases did not, so
`has_replacement` reads that from the keys, notes and payloads of later turns, and a `Sweep` gets such turns marked.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from itertools import islice

from actonce.core.errors import ArchiveDamaged
from actonce.features.chats.successors import CHAT_KEY, UNNAMED, later_messages
from actonce.features.waits.questions import Reply, Sent, read_notes
from actonce.model.failures import TURN_FAILURES, has_turn_failed, is_success_or_merged
from actonce.storage.archive_rows import FAILED, subject, task_key
from actonce.storage.ledger import Ledger
from actonce.tasks.turns.queues import TurnQueues
from actonce_crdt import Task, TaskState, is_erased, parse_ref, same_value, unpack_value

LATER_MESSAGES_MAX = 50
SWEPT_PER_TICK = 8


class Sweep:
    """One pass over the failed turns of these chats, a few at a time."""

    def __init__(self, *, chats: Collection[str], ledger: Ledger, queues: TurnQueues) -> None:
        self._chats = chats
        self._ledger = ledger
        self._queues = queues
        self._unswept = self._failed_turns()

    def advance(self, *, is_replaced: Callable[[str], bool], replace: Callable[[str], None]) -> None:
        """Look at the next turns, and call `replace` for those that their user has replaced."""
        for task in islice(self._unswept, SWEPT_PER_TICK):
            with suppress(ArchiveDamaged):
                if has_turn_failed(self._ledger.task(task).done) and is_replaced(task):
                    replace(task)

    def _failed_turns(self) -> Iterator[str]:
        if not self._chats:
            return
        yield from [task for task in self._queues.resident if has_turn_failed(self._ledger.task(task).done)]
        with suppress(ArchiveDamaged):
            for kind, label in list(self._ledger.archive.head.rows):
                if kind in self._chats and label in (FAILED, *TURN_FAILURES):
                    yield from (subject(row.key) for row in self._ledger.archive.by_state(kind, label))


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
