"""Which turn is the head while reminders pass a turn that waits. Pure.

`runtime/docs/internals/reminders.md` has the argument.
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
"""The type of a further wait of a turn that was unloaded early. It is replayed as soon as no other turn can run."""
AWAITS_MESSAGE = "message"
QUESTIONS = (AWAITS_SIGNAL, AWAITS_MESSAGE, AWAITS_CALL)
PASSABLE = (*QUESTIONS, AWAITS_OUTAGE)
"""The types of waits during which a reminder may pass a turn."""


def has_given_way(state: TaskState) -> bool:
    """Whether its latest wait was for the turns that it had passed."""
    return bool(asked_at(state, [EARLIER_TURN]))


def asked_at(state: TaskState, sources: Container[str] = QUESTIONS) -> int:
    """When it began its latest open wait of these types; 0 for none."""
    waits = state.waiting.waits if state.waiting is not None else ()
    return max((one.since_ms for one in waits if one.source in sources), default=0)


def choose_head(party: Mapping[str, TaskState], *, asleep: Container[str], reminder: str | None) -> str:
    """
    Args:
        party: the turns that have begun, the one that the others have passed first.
        reminder: the first that is queued.
    """
    if claimed := [task for task, state in party.items() if state.suspended is None]:
        return max(claimed, key=lambda task: _claim_strength(party[task]))
    return next_in_line(party, asleep=asleep, reminder=reminder) or _resting_head(party)


def next_in_line(party: Mapping[str, TaskState], *, asleep: Container[str], reminder: str | None) -> str | None:
    """The turn that has something to do, if all of the party are unloaded."""
    first = next(iter(party))
    waiting = [task for task, state in party.items() if task == first or not has_given_way(state)]
    if woken := [task for task in waiting if task not in asleep]:
        return woken[0]
    return reminder if all(asked_at(party[task], PASSABLE) for task in waiting) else None


def _resting_head(party: Mapping[str, TaskState]) -> str:
    return next((task for task, state in party.items() if asked_at(state, [OTHER_TURNS])), next(iter(party)))


def _claim_strength(state: TaskState) -> tuple[int, int]:
    """As in a queue, but without the votes for a claim that was given up."""
    epoch = state.claim.epoch if state.claim is not None else 0
    unloaded = state.waiting.epoch if state.waiting is not None and state.waiting.unloaded else 0
    return sum(grant.epoch > unloaded for grant in state.grants), epoch // CLAIMS_OF_A_VIEW
