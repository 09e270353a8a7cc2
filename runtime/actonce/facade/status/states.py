"""The names that reports give to the states of tasks and effects. Pure."""

from __future__ import annotations

from collections.abc import Container, Sequence

from actonce.core.errors import PayloadInvalid
from actonce.core.filters import refuse_open
lazy from actonce.storage.archive_rows import DISMISSED, POSTED, POSTED_AFTER_DOUBT
lazy from actonce_crdt import Done, EffectState, is_dismissed, is_skipped

HOWS = {how: how for how in ("cancelled", "dropped", "erased", "interrupted", "late", "merged", "moved", "skipped")}
HOWS |= {"": "failed", "aside": "set aside"}
"""The state of a task that has not succeeded, by `Done.how`. That is empty if the handler itself has failed."""
DEAD = ("failed", "set aside", "cancelled", "late")
"""The states of dead letters: tasks that ended without a result, and that an operator can retry."""
OPEN_STATES = ("open", "held", "running", "waiting")
TASK_STATES = (*OPEN_STATES, "done", "skipped", *DEAD, "dropped", "interrupted", "merged", "erased", "moved")
"""Open: unclaimed. Held: until a time, for a signal or other tasks, or by a control command. Waiting: for another
attempt. The states after that have an outcome. Merged: taken by a turn that did not succeed. Moved: it is in
another cell.
"""
FILTER_WORDS = {"unfinished": OPEN_STATES, "queued": ("open",)}
"""The values of the filter `state` that are no states themselves, each with the states that it selects."""
WAIT_TYPES = ("sleep", "signal", "message", "deploy", "task", "call")
"""What a handler can wait for."""
ARCHIVED_STATES = {"done": "done", "failed": "failed", "open": "held"}
ARCHIVED_STATES |= {how: name for how, name in HOWS.items() if how}
"""The task state for each state of the row of a task that is not resident."""

EFFECT_WORDS = {"open": "in doubt", "skipped": "skipped", "posted": "posted", "refused": "refused"}
"""The state of an effect without a receipt, by `Doubt.settled`. With any other value, it is "under way"."""
EFFECT_STATES = ("posted", "under way", "skipped", "in doubt", "refused")
"""Skipped: in doubt and given up, by rule or by a person. Refused: certainly not carried out; retried while its task
continues.
"""


def state_filters(states: Sequence[str]) -> tuple[str, ...]:
    """The values of the filter `state` in a listing whose rows have these states."""
    if "open" not in states:
        return tuple(states)
    return (*FILTER_WORDS, *(state for state in states if state != "open"))


def check_state_filter(word: object, states: Sequence[str]) -> None:
    """Raise `PayloadInvalid` unless the word is None or one of the `state_filters`."""
    if "open" in states:
        refuse_open(word)
    if word is not None and word not in state_filters(states):
        raise PayloadInvalid(f"state={word!r}: use one of {', '.join(state_filters(states))}")


def selected_states(word: str | None, states: Sequence[str]) -> frozenset[str]:
    """Return those of `states` that pass this value of the filter `state`."""
    if word is None:
        return frozenset(states)
    return frozenset(states).intersection(FILTER_WORDS.get(word, (word,)))


def outcome_state(done: Done) -> str:
    """The state of a task with this outcome."""
    return ended_state(ok=done.ok, how=done.how)


def ended_state(*, ok: bool, how: str) -> str:
    """Return the state of an ended task from the fields `ok` and `how` of its outcome."""
    return "done" if ok and not how else HOWS[how]


def is_dead_letter(kind: str, state: str | None, chats: Container[str]) -> bool:
    """Whether a task in this state waits for an operator. A cancelled turn of a chat is just its user's Stop."""
    return state in DEAD and not (state == "cancelled" and kind in chats)


def effect_state(effect: EffectState) -> str:
    """One of `EFFECT_STATES`."""
    resolution = effect.doubt.settled if effect.doubt is not None else ""
    return "posted" if effect.receipt is not None else EFFECT_WORDS.get(resolution, "under way")


def archived_effect_state(label: str) -> str:
    """Return the state of an archived effect from its label in `ArchiveRow.effects`."""
    if label == DISMISSED:
        return "skipped"
    return "posted" if label in (POSTED, POSTED_AFTER_DOUBT) else EFFECT_WORDS.get(label, "under way")


def needs_review(effect: EffectState) -> bool:
    """Whether a policy skipped the effect, and no operator has dealt with it."""
    return is_skipped(effect) and not is_dismissed(effect)


def was_doubt(effect: EffectState) -> bool:
    """Whether the effect was ever in doubt. A retry after a refusal does not count."""
    return effect.doubt is not None and effect.doubt.settled not in ("refused", "sending")


def archived_was_doubt(label: str) -> bool:
    """Whether an archived effect was ever in doubt, by its label in `ArchiveRow.effects`."""
    return label not in (POSTED, "refused", "sending")
