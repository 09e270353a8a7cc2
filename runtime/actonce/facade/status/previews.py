"""What a listing shows of a turn, whose id is often a hash: its conversation and the start of its message.

Nothing is stored for this, so an erasure has no further copy to remove. No function of the agent is called.
"""

from __future__ import annotations

from typing import Any

from actonce.facade.status.blobs import Placeholder, show_value
from actonce.features.chats.events import as_text
from actonce.rows import TurnPreview
from actonce.storage.ledger import Ledger
from actonce_crdt import TaskState, is_erased

MESSAGE_CHARS_MAX = 120


class LargeMessage(Placeholder):
    """Stands for the `message_start` of a payload that is stored as a blob."""


def turn_preview(ledger: Ledger, state: TaskState) -> TurnPreview:
    """Return a turn's conversation and message. Both are None for an erased turn, and for a task that is no turn."""
    task = state.task
    if task is None or state.turn is None or _is_erased_or_about_to_be(ledger, task.key, state):
        return {"conversation": None, "message": None}
    payload = show_value(task.payload)
    message = LargeMessage(payload.ref) if isinstance(payload, Placeholder) else message_start(payload)
    return {"conversation": state.turn.conversation, "message": message}


def _is_erased_or_about_to_be(ledger: Ledger, task: str, state: TaskState) -> bool:
    return is_erased(state) or (bool(ledger.eraser.dirty) and ledger.eraser.covers(task))


def message_start(payload: Any) -> str | None:
    """Return the start of a payload on one line: a string, its field `text`, or else JSON, longest strings first."""
    match payload:
        case None:
            return None
        case str(text) | {"text": str(text)}:
            pass
        case dict():
            fields = sorted(payload.items(), key=lambda field: -len(field[1]) if isinstance(field[1], str) else 0)
            text = as_text(dict(fields))
        case _:
            text = as_text(payload)
    line = " ".join(text.split(maxsplit=MESSAGE_CHARS_MAX))
    return line if len(line) <= MESSAGE_CHARS_MAX else line[: MESSAGE_CHARS_MAX - 1] + "…"
