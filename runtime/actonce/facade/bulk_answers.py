"""Applies one answer of an operator, such as "resend", to many in-doubt or skipped effects, one at a time.

It is a bulk action as `bulk.py` describes, whose refs name effects. An answer is about one request. Suppose that Ann
has checked at the bank that a charge has not arrived. Before she answers, Bob has it resent, and that request ends in
doubt too. Ann knows nothing of it, so her "resend" must not count. Each resend opens a new round of the effect's doubt,
and so a ref holds the round.

**Invariant: an effect is answered only in the round in which it was selected, and only if nobody has answered that.**
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from actonce.core.errors import ActonceError, NoSuchTask, WrongState
from actonce.core.filters import RESOLVED
from actonce.facade.bulk import Ref
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.facade.status.states import needs_review
from actonce.features.effects.resends import resend_task
from actonce.features.effects.rounds import current_round
from actonce.features.effects.supplied import is_confirmed
from actonce.rows import BulkRow
from actonce_crdt import EffectState, is_dismissed

RESENDING = ("resend", "sending", "resent")
"""The resolutions through which an effect goes when its handler sends it again."""


class _Standing(NamedTuple):
    """Whether an effect needs an answer. If it does not, `answer` is the one that it has got, if any."""

    is_open: bool
    answer: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class BulkAnswer:
    """One answer for many effects. It has the methods of `BulkAction`. Use it on the engine thread."""

    queries: Queries
    commands: Commands
    answer: str
    """One of `ANSWERS`: "posted", "resend" or "skip"."""
    dry_run: bool
    _undecided: set[str] = field(default_factory=set)
    """The effects for which a contrary answer from another replica may still turn up."""
    _lost: dict[str, str] = field(default_factory=dict)
    """For each effect whose answer has lost to such a one, what has happened instead."""
    _waiters: list[Callable[[None], None]] = field(default_factory=list)

    def apply(self, ref: Ref) -> BulkRow:
        """Check the effect and write its answer in one step. The caller waits until that is stored.

        A repeat changes nothing. It gives the same state, unless the resend has ended in another way meanwhile.
        """
        key = ref.subject
        effect = self.queries.effect_state(key)
        task = effect.intent.task if effect.intent is not None else ""
        state = self.queries.task_state(task)
        conversation = state.turn.conversation if state.turn is not None else None
        row = BulkRow(effect=key, task=task, conversation=conversation, state=RESOLVED, reason=None, continued=False)
        # After its retention, a task's id may be used again, and so may the keys of its effects.
        if state.task is None or state.task.stamp != ref.stamp:
            return row | {"state": "skipped", "reason": "changed"}
        standing = self._standing(key, effect)
        if standing.answer == self.answer:
            return row
        if not standing.is_open:
            return row | {"state": "skipped", "reason": "answered" if standing.answer else "changed"}
        if current_round(effect) != ref.round:
            return row | {"state": "skipped", "reason": "asked again"}
        try:
            self._write(key)
        except (NoSuchTask, WrongState) as error:
            self._undecided.discard(key)
            return row | {"state": "refused", "reason": str(error)}
        return row

    def when_decided(self, reply: Callable[[None], None]) -> None:
        """Reply once it is known of each answer whether it counts."""
        if self._undecided:
            self._waiters.append(reply)
        else:
            reply(None)

    def final(self, row: BulkRow) -> BulkRow:
        """Correct a row of `apply`, after `when_decided`."""
        if row["effect"] in self._lost:
            return row | {"state": "refused", "reason": self._lost[row["effect"]]}
        return row

    def _standing(self, key: str, effect: EffectState) -> _Standing:
        if self.queries.waits_for_person(effect):
            return _Standing(is_open=True)
        if needs_review(effect):
            # A skipped effect stays so while a task of its own resends it.
            resend = self.queries.task_state(resend_task(key, effect))
            is_being_resent = resend.task is not None and resend.done is None
            return _Standing(is_open=False, answer="resend") if is_being_resent else _Standing(is_open=True)
        if is_confirmed(effect):
            return _Standing(is_open=False, answer="posted")
        if is_dismissed(effect):
            return _Standing(is_open=False, answer="skip")
        is_resent = effect.doubt is not None and effect.doubt.settled in RESENDING
        return _Standing(is_open=False, answer="resend" if is_resent else None)

    def _write(self, key: str) -> None:
        """Record the answer. A dry run only raises what that would raise."""
        if self.dry_run:
            self.commands.check_answer(key, self.answer)
        else:
            self._undecided.add(key)
            self.commands.resolve_doubt(key, self.answer, partial(self._decided, key))

    def _decided(self, key: str, outcome: str | ActonceError) -> None:
        if isinstance(outcome, ActonceError):
            self._lost[key] = str(outcome)
        self._undecided.discard(key)
        while self._waiters and not self._undecided:
            self._waiters.pop()(None)
