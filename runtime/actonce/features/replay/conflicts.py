"""What an exact agent's task asks its operator when it stops over an action, and what the operator answers. Pure."""

from __future__ import annotations

from enum import StrEnum
from typing import NamedTuple, Protocol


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
    """See `Operation.place`."""
    input: bytes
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


class Placed(Protocol):
    """What a ruling needs to know of an `Operation`."""

    input: bytes

    @property
    def place(self) -> str: ...


class Ruling(NamedTuple):
    """An operator's `--same` or `--unrelated` for one finished action. It is stored in this order."""

    is_same: bool
    place: str = ""
    """Of the new action that the operator was shown. It is empty if the ruling is not about a particular one."""
    target: str = ""
    """For `--same`: the sink, effect or kind of the action that was shown."""
    input: bytes | None = None
    """The digest of the input that was shown. None if that differs in every run, as when it holds the time."""

    def is_about(self, action: Placed) -> bool:
        """Whether this is the new action that the operator was shown."""
        return self.place == action.place and self.input in (None, action.input)
