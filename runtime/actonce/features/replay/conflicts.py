"""What an exact agent's task asks its operator when it stops over an action, and what the operator answers. Pure."""

from __future__ import annotations

from enum import StrEnum
from hashlib import blake2b
from typing import NamedTuple

from actonce.features.replay.records import CHILD, Record
from actonce_crdt import pack_value


class Situation(StrEnum):
    """What the run has met. The values are stored."""

    OTHER_INPUT = "other input"
    """The same call as a finished action, with other input."""
    REFUSED = "refused"
    """The same call as a refused action, with other input."""
    LEFT_OUT = "left out"
    """Its end, although it has not reached a finished action."""
    NEW_ACTION = "new action"
    """A new action, although it has not reached a finished one."""


class NewAction(NamedTuple):
    """An action that a run has not sent, because it has stopped."""

    type: str
    target: str
    place: str
    """See `place_of`."""
    body: bytes
    """The packed body, payload or arguments."""


class Conflict(NamedTuple):
    """The actions over which a run has stopped."""

    situation: Situation
    earlier: list[str]
    """The keys of the earlier actions, the most similar first."""
    new: NewAction | None
    follows_retry: bool
    """An operator has retried the task since the first of those was made."""


class Ruling(NamedTuple):
    """An operator's `--same` or `--unrelated` for one finished action. It is stored in this order."""

    is_same: bool
    place: str = ""
    """Of the new action that the operator was shown. It is empty if the ruling is not about a particular one."""
    target: str = ""
    """For `--same`: the sink, effect or kind of the action that was shown."""


def place_of(action: Record) -> str:
    """Identify a new action from run to run. It has no id until it goes out, and its input may hold the time."""
    return blake2b(pack_value([*action.group, *action.position]), digest_size=8).hexdigest()


def may_stand_for(finished_type: str, new_type: str) -> bool:
    """Whether one kind of action can give the handler what the other returns: a receipt, or the id of a child."""
    return (finished_type == CHILD) == (new_type == CHILD)
