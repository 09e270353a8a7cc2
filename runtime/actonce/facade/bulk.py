"""Applies a bulk action of an operator, such as "retry all dead letters of this kind", to one task at a time.

A bulk action has two phases. The client first selects tasks, and gets a `Ref` for each. It then sends the refs back
with the action: retry, drop or cancel. Time passes in between, and a request may be repeated. So a ref holds the stamp
(the time of writing) of the task's outcome or submission, which shows whether the task has changed since.
`bulk_answers.py` does the same for effects in doubt.

**Invariant: a task is changed only if it is still as it was when it was selected.**
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from actonce.core.cells import SLOT_BY_TEXT
from actonce.core.errors import ActonceError, NoSuchTask, PayloadInvalid, WrongState
from actonce.core.filters import DONE
from actonce.core.world import nothing
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.facade.status.states import DEAD, outcome_state
from actonce.features.effects.rounds import current_round
from actonce.features.steps.rewinds import RewindRequest
from actonce.model.errands import ERRAND
from actonce.model.reclaim import RECLAIM
from actonce.model.sources import POLLER
from actonce.rows import BulkRow
from actonce.storage.hash_slots import slot_of_task
from actonce.tasks.cancel_answers import CancelReply
from actonce_crdt import EffectState, TaskState

NAMED_ONLY = ("cancelled", "late")
"""The outcomes that are retried only by naming the task, so that a bulk retry skips them.

Such tasks are no longer wanted, or may have run and been forgotten.
"""
_REF = re.compile(r"([0-9a-f]{16})(?:\.([0-9]{1,19}))?:(\d*):([^:]*):(.+)", re.DOTALL)
"""The text of a `Ref`: stamp, round if it has one, hash slot, cell and subject."""


class Ref(NamedTuple):
    """A task as it was selected: by the stamp of its outcome, or of its submission while it has none.

    As text, refs sort by that stamp. So a task that failed because of another is retried after that one.

    The ref of an effect has the stamp of its task's submission, and the round of its doubt.
    """

    stamp: int
    slot: int | None
    """The task's hash slot, which decides its cell. None for a task that never moves."""
    cell: str
    """The cell that holds the task, which matters if it has no hash slot."""
    subject: str
    """The id of the task, or the key of the effect."""
    round: int | None = None

    @classmethod
    def of(cls, state: TaskState, cell: str) -> Ref:
        assert state.task is not None
        return cls((state.done or state.task).stamp, slot_of_task(state), cell, state.task.key)

    @classmethod
    def of_effect(cls, effect: EffectState, state: TaskState, cell: str) -> Ref:
        assert state.task is not None
        assert effect.intent is not None
        return cls(state.task.stamp, slot_of_task(state), cell, effect.intent.key, current_round(effect))

    def encode(self) -> str:
        version = f"{self.stamp:016x}" + ("" if self.round is None else f".{self.round}")
        return f"{version}:{'' if self.slot is None else self.slot}:{self.cell}:{self.subject}"

    @classmethod
    def decode(cls, text: str) -> Ref:
        """The ref that `encode` gave this text for. Raises `PayloadInvalid` if there is none."""
        found = _REF.fullmatch(text)
        if found is not None:
            stamp, doubt_round, slot, cell, subject = found.groups()
            if not slot or slot in SLOT_BY_TEXT:
                return cls(
                    int(stamp, 16), SLOT_BY_TEXT.get(slot), cell, subject, int(doubt_round) if doubt_round else None
                )
        raise PayloadInvalid(f'{text[:80]!r} is not a ref: use the "ref" of a row of GET /select/ACTION')


@dataclass(frozen=True, slots=True, kw_only=True)
class BulkAction:
    """One bulk action with its options. Use it on the engine thread."""

    queries: Queries
    commands: Commands
    action: str
    """A key of `DONE`: "retry", "drop" or "cancel"."""
    dry_run: bool
    skip_continued: bool
    """Whether a retry skips the turns after which the user has written more in the chat."""
    accept_differences: bool
    """With `same` and `unrelated`, the options of a retry that `RewindRequest` defines."""
    same: Sequence[str] = ()
    unrelated: Sequence[str] = ()
    _answers: dict[str, Callable[[CancelReply], None]] = field(default_factory=dict)
    """Cancelled task -> a function that takes a callback, and calls it with the task's final state."""
    _outrun: set[str] = field(default_factory=set)
    """After `when_decided`: the tasks that have ended in another way before their cancellation reached them."""
    _unknown: dict[str, str] = field(default_factory=dict)
    """After `when_decided`: for each cancelled task whose ending is not known, the reason."""

    def apply(self, ref: Ref) -> BulkRow:
        """Check the task and write its command in one step. The caller waits until that is stored.

        A repeat changes nothing and gives the same state, even if the task has failed again meanwhile.
        """
        state = self.queries.task_state(ref.subject)
        row = BulkRow(
            task=ref.subject,
            conversation=state.turn.conversation if state.turn is not None else None,
            state=DONE[self.action],
            reason=None,
            continued=False,
        )
        if self._is_applied(ref, state):
            return row
        reason = self._reason_to_skip(ref, state)
        if reason is not None:
            return row | {"state": "skipped", "reason": reason}
        if self.action == "retry" and self.queries.is_continued(ref.subject):
            row["continued"] = True
            if self.skip_continued:
                return row | {"state": "skipped", "reason": "continued"}
        try:
            self._write(ref.subject)
        except (NoSuchTask, PayloadInvalid, WrongState) as error:
            return row | {"state": "refused", "reason": str(error)}
        return row

    def when_decided(self, reply: Callable[[None], None]) -> None:
        """Reply once it is known of each cancellation whether it has ended its task, or that this cannot be told."""
        unanswered = set(self._answers)

        def answered(task: str, state: str | ActonceError) -> None:
            if isinstance(state, ActonceError):
                self._unknown[task] = str(state)
            elif state != "cancelled":
                self._outrun.add(task)
            unanswered.remove(task)
            if not unanswered:
                reply(None)

        for task, answer in self._answers.items():
            answer(partial(answered, task))
        if not self._answers:
            reply(None)

    def final(self, row: BulkRow) -> BulkRow:
        """Correct a row of `apply`, after `when_decided`."""
        if row["task"] in self._outrun:
            return row | {"state": "skipped", "reason": "changed"}
        if row["task"] in self._unknown:  # existing callers would take a new state for a success
            return row | {"state": "refused", "reason": self._unknown[row["task"]]}
        return row

    def _is_applied(self, ref: Ref, state: TaskState) -> bool:
        """Whether the action has been applied to the task since it was selected, as by an earlier request."""
        # The selected outcome still stands. This is checked first, since an earlier retry may have a later stamp if its
        # replica's clock was ahead.
        if state.done is not None and state.done.stamp == ref.stamp:
            return False
        if self.action == "retry":
            return state.reopen is not None and state.reopen.stamp > ref.stamp
        return state.done is not None and state.done.how == DONE[self.action] and state.done.stamp > ref.stamp

    def _reason_to_skip(self, ref: Ref, state: TaskState) -> str | None:
        if self.action == "retry" and self.queries.is_replaced(ref.subject):
            return "replaced"
        if state.task is None or (state.done or state.task).stamp != ref.stamp:
            return "changed"
        ended = outcome_state(state.done) if state.done is not None else None
        fits_action = ended is None if self.action == "cancel" else ended in DEAD
        if not fits_action:
            return "changed"
        is_internal = state.task.kind in (ERRAND, RECLAIM) or state.task.kind.startswith(POLLER)
        if self.action == "cancel" and is_internal:
            return "internal"
        if self.action == "retry" and ended in NAMED_ONLY:
            return ended
        return None

    def _write(self, task: str) -> None:
        """Carry out the action. A dry run only raises what a retry would raise."""
        if self.dry_run:
            if self.action == "retry":
                self.commands.check_retry(task, accepts_differences=self.accept_differences)
        elif self.action == "cancel":
            self._answers[task] = self.commands.write_cancellation(task)
        elif self.action == "drop":
            self.commands.drop(task, nothing)
        elif self.accept_differences or self.same or self.unrelated:
            request = RewindRequest(
                accept_differences=self.accept_differences, same=self.same, unrelated=self.unrelated, is_for_many=True
            )
            self.commands.rewind(task, request, nothing)
        else:
            self.commands.retry(task, nothing)
