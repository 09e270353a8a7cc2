"""Tells a reminder, whose text is for the user of a chat, from a scheduled job that reports to the staff. Pure."""

from __future__ import annotations

from actonce.features.replay.spawns import children_of
from actonce.model.agent import Agent
from actonce_crdt import State, parse_ref, unpack_value

WITHHELD = (
    "a scheduled task of the kind %r has acted, so the text that it returned was not sent to the chat. "
    'Declare the kind with send_result="always" to send it, or with send_result="never" to silence this warning'
)


def has_text(stored: bytes | None) -> bool:
    """Whether a result has any text to show. A blob cannot be read on the engine thread, and counts as text."""
    if stored is None:
        return False
    if parse_ref(stored) is not None:
        return True
    match unpack_value(stored):
        case str(text) | {"text": str(text)}:
            return bool(text)
    return False


def is_staff_job(agent: Agent, view: State, kind: str, task: str) -> bool:
    """Whether a web chat withholds the text of a scheduled task whose kind is not the chat's own.

    As in a messenger, a task that has made a post, an effect or a child is no plain reminder, unless its kind says so.
    """
    spec = agent.tasks.get(kind)
    if spec is not None and spec.send_result != "auto":
        return spec.send_result == "never"
    return bool(view.effects_of(task) or children_of(view, task))
