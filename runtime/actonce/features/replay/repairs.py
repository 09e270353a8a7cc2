"""What a task of an exact agent may send after a retry or a deploy. Pure.

**Invariant: only `--repeat` makes a finished action again, or gives a refused one another body under the same key.**

An action is *finished* if it has happened or may have. A run has *reached* it once a call has taken its record, or once
the run has skipped it together with finished work around it. A new action may be an unreached one in another form, such
as a renamed payment, so it does not go out. Only a person can tell that from a mail that was removed: an operator
answers with `--same` or `--unrelated`.

An operator's retry waives the checks of `matching.py`, and so does a released error for the records after it. Neither
waives these checks. `features/steps/stops.py` words the errors.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import cached_property

from actonce.features.replay.conflicts import Ruling, Situation, may_stand_for, place_of
from actonce.features.replay.history import History
from actonce.features.replay.matching import Matcher
from actonce.features.replay.operations import Divergence, Operation
from actonce.features.replay.records import ACTIONS, POST, Record


class Repairs:
    """The checks of one run."""

    def __init__(self, history: History, matcher: Matcher, skipped_work: Callable[[], set[str]]) -> None:
        """
        Args:
            skipped_work: returns the finished nodes, calls and runs that an adapter has gone past so far.
        """
        self._history = history
        self._matcher = matcher
        self._skipped_work = skipped_work
        self.admitted: set[str] = set()
        """The ids of the actions that this run has let go out."""

    @cached_property
    def _is_repaired(self) -> bool:
        """Whether a retry or a deploy has come between a record and this run."""
        return self._history.reopened > 0 or any(map(self._matcher.is_deployed, self._history.records.values()))

    @cached_property
    def _awaited(self) -> list[Record]:
        """The finished actions. Those that the run has reached are dropped from this list."""
        return list(self._history.finished_actions())

    # Which finished actions the run has not reached

    def outermost(self, action: Record) -> Record:
        """Return the step or effect of the handler in which an action was made, or else the action itself."""
        return [action, *self._history.scopes_of(action)][-1]

    def _is_reached(self, action: Record) -> bool:
        unused = self._matcher.unused
        return not any(record in unused for record in (action, *self._history.scopes_of(action)))

    def _is_skipped(self, action: Record) -> bool:
        """Whether a framework resumes behind the action, or it is a heartbeat's round that a replay leaves out."""
        outer = self.outermost(action)
        if self._matcher.is_spare(action) and self._matcher.has_used_input_of(action):
            return True
        debt = outer.debt
        if debt is not None and not self._skipped_work().isdisjoint((debt.run, *debt.within)):
            return True
        if debt is not None and (debt.within or self._history.records.get(debt.run) in self._matcher.unused):
            return False
        # Nothing names the work around it. That has stayed finished, unless `--from` has gone back behind it.
        return outer.is_skippable and (outer.has_outcome or outer.ran > self._history.rewound)

    def _unreached(self, new: Operation) -> Iterator[Record]:
        """Yield the finished actions that the run has not come to, without those that this effect has made itself."""
        self._awaited[:] = [record for record in self._awaited if not self._is_reached(record)]
        for record in self._awaited:
            if new.record not in self._history.scopes_of(record) and not self._is_skipped(record):
                yield record

    # New actions

    def _would_send(self, operation: Operation) -> bool:
        """Whether it is an action that has not happened yet, and that nobody has asked for already."""
        history = self._history
        if operation.group.type not in ACTIONS or not self.admitted.isdisjoint((operation.id, operation.group.scope)):
            return False
        own = operation.record
        if own is None:
            return history.intent_of(operation.id) is None  # an early release has left no record of it
        is_settled = history.is_finished(own) or history.key_of(own) in history.answered
        return not (is_settled or history.awaits_repeat(own))

    def blockers(self, operation: Operation) -> list[Record]:
        """Return the unreached actions that keep an operation from going out, in the order in which they began."""
        history = self._history

        def blocks(finished: Record) -> bool:
            if history.precedes_retry(finished):
                return True  # a person is there, so a needless question is cheap
            if not self._matcher.is_deployed(finished):
                return False
            is_let_through = self._matcher.is_waived(finished)  # by a policy, which also lets a renamed step run
            return _is_changed_call(operation, finished) or (is_let_through and _is_in_other_step(operation, finished))

        return list(filter(blocks, self.unanswered(operation))) if self._is_repaired else []

    def unanswered(self, operation: Operation) -> list[Record]:
        """Return the unreached actions that an operator has not told from this one, if this one would go out."""
        if not self._would_send(operation):
            return []
        return [record for record in self._unreached(operation) if not self._is_answered(record, operation)]

    def _is_answered(self, finished: Record, new: Operation) -> bool:
        history = self._history
        if any(not ruling.is_same and ruling.place in ("", place_of(new)) for ruling in history.rulings_on(finished)):
            return True
        if not (replaced := history.stands_for(finished)):
            return False
        # It counts as reached, except for a further action of its kind. The operator may have paired the wrong two.
        return not (new.group.target in (finished.group.target, replaced) or _has_equal_input(new, finished))

    def stop_before(self, new: Operation, blockers: list[Record]) -> Divergence:
        """Return the error for a new action. It shows the most similar finished action first."""

        def differences(finished: Record) -> tuple[bool, ...]:
            is_taken = bool(self._history.stands_for(finished))
            is_other_item = not new.has_item_of(finished)
            is_elsewhere = new.position.after != finished.position.after
            return (
                not _has_equal_input(new, finished),
                is_other_item,
                is_taken,
                is_elsewhere,
                new.group != finished.group,
            )

        ordered = sorted(blockers, key=differences)
        closest = ordered[0]
        why = (
            f"an earlier run has made the {closest.group} ({closest.id!r}), and this one does not "
            f"come to it before a new {new.group}"
        )
        return Divergence(why, conflict=self._history.conflict(Situation.NEW_ACTION, ordered, new))

    def stand_in_for(self, new: Operation) -> Record | None:
        """Return the finished action that an operator has let stand in place of this new one."""
        history = self._history
        if not history.rulings or not self._would_send(new):
            return None
        candidates = []
        for finished in self._unreached(new):
            is_taken = bool(history.stands_for(finished))
            for ruling in history.rulings_on(finished):
                if not (ruling.is_same and may_stand_for(finished.group.type, new.group.type)):
                    continue
                if ruling.place == place_of(new):
                    return finished
                if not ruling.place and not is_taken and _is_counterpart(new, finished, ruling):
                    candidates.append(finished)
        return min(candidates, key=lambda finished: not _has_equal_input(new, finished), default=None)

    def ruled_in(self, record: Record) -> list[str]:
        """Return the keys of the actions with a ruling that the run reaches by taking this record."""
        history = self._history
        ruled = filter(history.rulings_on, history.finished_actions())
        return [history.key_of(action) for action in ruled if record in (action, *history.scopes_of(action))]

    # Refused actions

    def check_body(self, operation: Operation) -> None:
        """
        Raises:
            Divergence: after an operator's retry, a refused action would go out under its key although its input has
                changed. A post would have its old body, and an effect its new arguments.
        """
        history = self._history
        own = operation.record
        if own is None or not (history.is_refused(own) and history.precedes_retry(own)):
            return
        # Under `may_differ`, an effect's function gets the new arguments, as the handler has allowed.
        is_allowed = operation.may_differ and own.group.type != POST
        if not (operation.has_own_input_of(own) or is_allowed or history.key_of(own) in history.answered):
            why = f"the {own.group} ({own.id!r}) was refused with other input than this run gives it"
            raise Divergence(why, conflict=history.conflict(Situation.REFUSED, [own], operation))


def _has_equal_input(new: Operation, finished: Record) -> bool:
    return bool(new.input) and new.input == finished.input


def _is_changed_call(new: Operation, finished: Record) -> bool:
    """Whether a deploy has put the new action in the very place of the finished one, as another form of its call.

    No operator is there, so this must not stop a handler that merely takes another path now that a step succeeds.
    """
    is_in_its_place = new.position == finished.position and new.has_item_of(finished)
    if new.record is not None or not is_in_its_place or new.handles_error != finished.handles_error:
        return False
    if new.has_statement_of(finished):
        return not finished.has_key  # an unchanged call names other work by another key, as with `key=ctx.attempt`
    is_rewritten = new.version != finished.version
    return is_rewritten and (_has_equal_input(new, finished) or new.group == finished.group)


def _is_in_other_step(new: Operation, finished: Record) -> bool:
    """Whether the two differ only in the step that makes them."""
    is_same_target = (new.group.type, new.group.target) == (finished.group.type, finished.group.target)
    return is_same_target and new.group.scope != finished.group.scope and new.input == finished.input


def _is_counterpart(new: Operation, finished: Record, ruling: Ruling) -> bool:
    """Whether `--same` covers a new action that no error has shown: it has equal input, or serves the same item."""
    has_known_target = new.group.target in (finished.group.target, ruling.target)
    return _has_equal_input(new, finished) or (has_known_target and new.has_item_of(finished))
