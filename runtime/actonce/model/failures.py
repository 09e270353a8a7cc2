"""What a handler learns of a task that did not succeed, and the kind of the task that `Agent.on_failure` declares."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Literal

from actonce_crdt import Done, unpack_value

HOOK = "failure:"
"""Begins the kind of a failure hook. The kind that it belongs to follows."""

TURN_FAILURES = ("", "aside", "late")
"""The values of `Done.how` with which a chat's turn is a dead letter."""

Cause = Literal["error", "timeout", "crash", "cancelled", "interrupted", "deadline"]

DEADLINE_PASSED = "it was cancelled, because its deadline had passed"
"""The error of a task that `deadline=` has ended. It is stored, and only it tells that from another cancellation."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PastEffect:
    """A post or a `ctx.effect` call of a failed task that has happened, or may have."""

    type: Literal["post", "effect"]
    name: str
    """The post's sink, or the effect's name."""
    key: str
    """Its idempotency key."""
    in_doubt: bool
    """It may or may not have happened: it was under way, its outcome is unknown, or its error proves nothing."""
    body: Any
    """The post's body, or the effect's shortened "args" and "kwargs", as plain data."""
    result: Any
    """The receipt, or the function's result, with models as dicts. None without a receipt. A result that could
    not be stored raises when it is used."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Failure:
    """A task that ended without success: see `Agent.on_failure` and `Context.failures`."""

    task: str
    cause: Cause
    """One of "error", "timeout" (of an attempt, a step or a wait), "crash" (it was quarantined), "cancelled",
    "interrupted" and "deadline" (that of its kind)."""
    error: str
    """The text of its outcome, for operators rather than users."""
    payload: Any
    """As its handler got it. One that does not fit the handler's annotation is plain data."""
    messages: list[Any]
    """The payload, followed by those that the task got from `take_messages` and `next_message`."""
    effects: list[PastEffect] = field(default_factory=list)
    """The posts and effects of all its attempts, oldest first, without refused ones and those of its children. A hook
    gets all of them. `Context.failures` gives the latest 100, with None for the values that exceed 64 KiB in all. A
    replay of the hook or handler gets the same list."""
    has_all_effects: bool = True
    """False if `effects` lacks an entry or a value, or is empty because no list was stored with the failure."""


def is_hook(kind: str) -> bool:
    """Whether a kind, or a task id, is that of a failure hook."""
    return kind.startswith(HOOK)


def has_turn_failed(done: Done | None) -> bool:
    """Whether a chat's turn with this outcome is a dead letter."""
    return done is not None and not done.ok and done.how in TURN_FAILURES


def has_missed_deadline(done: Done) -> bool:
    """Whether the deadline of its kind has given a task this outcome."""
    return done.how == "cancelled" and unpack_value(done.result) == DEADLINE_PASSED


def is_success_or_merged(done: Done | None) -> bool:
    """Whether a task with this outcome has no failure of its own, whatever was recorded before."""
    return done is not None and (done.ok or done.how == "merged")
