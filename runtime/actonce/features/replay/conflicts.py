"""The question that a diverged task puts to its operator, and the operator's answer. Pure.

Suppose that a task has paid with the effect "pay" and then failed, and that a fix has renamed the effect to "charge".
The retry does not send "charge", since that may be the same payment. It fails with a `Conflict` that names both. The
operator answers with `actonce dead retry --same` or `--unrelated`, which is stored as a `Ruling`.
`repairs.py` and `exact.py` find the conflicts, and `features/steps/stops.py` stores and words them.

An *action* is a post, an effect or a child. It is *finished* if it has happened or may have, and *refused* if it is
known not to have happened.
"""

from __future__ import annotations

from enum import StrEnum
from typing import NamedTuple, Protocol


class Situation(StrEnum):
    """Why the run could not go on. The values are stored."""

    OTHER_INPUT = "other input"
    """It has made the same call as a finished action, with other input."""
    REFUSED = "refused"
    """It has made the same call as a refused action, with other input."""
    LEFT_OUT = "left out"
    """It has come to its end without reaching a finished action."""
    NEW_ACTION = "new action"
    """It has come to a new action without reaching a finished one."""


class NewAction(NamedTuple):
    """An action that a run has not sent, because the run has diverged there."""

    type: str
    target: str
    place: str
    """Identifies the action from run to run, since it has no id yet. It is a digest of its target and position."""
    input: bytes
    """The digest of its data."""
    body: bytes
    """The packed body, payload or arguments."""


class Conflict(NamedTuple):
    """The actions over which a run has diverged."""

    situation: Situation
    earlier: list[str]
    """The keys of the earlier actions, the most similar first."""
    new: NewAction | None
    follows_retry: bool
    """Whether an operator has retried the task since the first of the `earlier` actions was made.

    A retry lets the steps run again whose errors the handler had caught. After most divergences, the next retry raises
    those errors again instead, to get back to the recorded path. Here that would undo the repair that the operator is
    in the middle of, so `engine/handler/job.py` does not mark such a conflict as a divergence.
    """


class Placed(Protocol):
    """What a ruling needs to know of an `Operation`."""

    input: bytes

    @property
    def place(self) -> str: ...


class Ruling(NamedTuple):
    """An operator's `--same` or `--unrelated` for one finished action. The fields are stored in this order."""

    is_same: bool
    place: str = ""
    """The place of the new action that the operator was shown; empty if the ruling is about no particular one."""
    target: str = ""
    """For `--same`: the sink, effect or kind of the action that was shown."""
    input: bytes | None = None
    """The digest of the input that was shown. None if that differs in every run, as when it holds the time."""

    def is_about(self, action: Placed) -> bool:
        """Whether this is the new action that the operator was shown."""
        return self.place == action.place and self.input in (None, action.input)
