"""Decides which turn of a conversation may run while reminders pass a turn that waits. All functions are pure.

Suppose that a turn has asked "Shall I book it?", and waits for the answer. Meanwhile a schedule adds a turn to the same
conversation. Such a turn is a *reminder*, and it may *pass* the waiting turn: it runs although that one has not ended.

- The *party* is the turn that was passed, followed by the reminders that have begun.
- The *head* is the one turn that may run. It moves only away from a turn that has ended or is suspended.
- A suspended turn is *asleep* while none of its waits has ended.
- A reminder *gives way* if it conflicts with an earlier turn over the conversation's memory. It is then suspended, and
  replays after that turn has ended.

`runtime/docs/internals/reminders.md` explains why this is safe.
"""

from __future__ import annotations

from collections.abc import Container, Mapping

from actonce.core.archive import AWAITS_SIGNAL
from actonce.core.ownership import CLAIMS_OF_A_VIEW
from actonce.core.signal_names import AWAITS_CALL
from actonce.model.outages import AWAITS_OUTAGE
from actonce_crdt import TaskState

EARLIER_TURN = "turn"
"""The type of the wait of a reminder that has given way."""
OTHER_TURNS = "other turns"
"""The type of an extra wait of a turn that was suspended early. The turn is replayed once no other turn can run."""
AWAITS_MESSAGE = "message"
QUESTIONS = (AWAITS_SIGNAL, AWAITS_MESSAGE, AWAITS_CALL)
PASSABLE = (*QUESTIONS, AWAITS_OUTAGE)
"""The types of waits during which a reminder may pass a turn."""


def has_given_way(state: TaskState) -> bool:
    """Whether a reminder waits for the end of the turns that it has passed."""
    return bool(asked_at(state, [EARLIER_TURN]))


def asked_at(state: TaskState, sources: Container[str] = QUESTIONS) -> int:
    """Return when a task began its latest open wait of these types, in unix milliseconds. 0 if it has none."""
    waits = state.waiting.waits if state.waiting is not None else ()
    return max((wait.since_ms for wait in waits if wait.source in sources), default=0)


def choose_head(party: Mapping[str, TaskState], *, asleep: Container[str], reminder: str | None) -> str:
    """Return the head: a turn that holds a claim, or else one that has something to do, or else one that waits.

    Args:
        party: the state of each turn in the party, in the party's order.
        asleep: the turns that are asleep.
        reminder: the first reminder that is queued and has not begun, if there is one.
    """
    if claimed := [task for task, state in party.items() if state.suspended is None]:
        return max(claimed, key=lambda task: _claim_strength(party[task]))
    return next_in_line(party, asleep=asleep, reminder=reminder) or _resting_head(party)


def next_in_line(party: Mapping[str, TaskState], *, asleep: Container[str], reminder: str | None) -> str | None:
    """Return the turn that should run if the whole party is suspended. None if no turn has anything to do."""
    first = next(iter(party))
    # A reminder that has given way counts again only when no earlier turn is left.
    candidates = [task for task, state in party.items() if task == first or not has_given_way(state)]
    if woken := [task for task in candidates if task not in asleep]:
        return woken[0]
    may_pass_all = all(asked_at(party[task], PASSABLE) for task in candidates)
    return reminder if may_pass_all else None


def _resting_head(party: Mapping[str, TaskState]) -> str:
    """Return the head while all turns wait: one that was suspended early and needs its replay, or else the first."""
    for task, state in party.items():
        if asked_at(state, [OTHER_TURNS]):
            return task
    return next(iter(party))


def _claim_strength(state: TaskState) -> tuple[int, int]:
    """Rank a claimed turn by its votes, and then by the view of its claim, as `Place` in `queues.py` does.

    The votes for a claim that the turn gave up when it was suspended do not count.
    """
    epoch = state.claim.epoch if state.claim is not None else 0
    given_up_epoch = state.waiting.epoch if state.waiting is not None and state.waiting.unloaded else 0
    votes = sum(grant.epoch > given_up_epoch for grant in state.grants)
    view_number = epoch // CLAIMS_OF_A_VIEW
    return votes, view_number
