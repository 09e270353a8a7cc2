"""What a task of an exact agent may send after a retry or a deploy. Pure.

**Invariant: only `--repeat` makes a finished action again, or gives a refused one another body under the same key.**

An action is *finished* if it has happened or may have. A run has *reached* it once a call has taken its record, or once
the run has skipped it together with finished work around it. A new action may be an unreached one in another form, such
as a renamed payment, so it does not go out. Only a person can tell that from a mail that was removed: an operator
answers with `--same` or `--unrelated`, and `stand_ins.py` carries out the first.

An operator's retry waives the checks of `matching.py`, and so does a released error for the records after it. Neither
waives these checks. `features/steps/stops.py` words the errors.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from functools import cached_property

from actonce.features.replay.conflicts import Ruling, Situation
from actonce.features.replay.history import History
from actonce.features.replay.matching import Matcher
from actonce.features.replay.operations import Divergence, Operation
from actonce.features.replay.records import ACTIONS, POST, Group, Position, Record
from actonce.features.replay.stand_ins import StandIns

UNRELATED_TO_ALL = Ruling(is_same=False)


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
        self.running_steps: dict[str, Operation] = {}
        """By label, the steps whose functions this run has called."""
        self._calls_at = Counter[tuple[Group, Position]]()
        self._taken_by_others: dict[bytes, Record] = {}
        """By their input, the finished actions whose record a call with other input has taken."""

    @cached_property
    def _is_repaired(self) -> bool:
        """Whether a retry or a deploy has come between a record and this run."""
        return self._history.reopened > 0 or any(map(self._matcher.is_deployed, self._history.records.values()))

    @cached_property
    def _awaited(self) -> list[Record]:
        """The finished actions that could stop a new one. Those that the run has reached are dropped from this list."""
        history = self._history
        return [action for action in history.finished_actions() if UNRELATED_TO_ALL not in history.rulings_on(action)]

    @cached_property
    def _ruled_keys(self) -> dict[Record, list[str]]:
        """The keys of the actions with a ruling, by their own records and by those of the steps around them."""
        history = self._history
        keys = defaultdict(list)
        for action in filter(history.rulings_on, history.finished_actions()):
            for record in (action, *history.scopes_of(action)):
                keys[record].append(history.key_of(action))
        return keys

    @cached_property
    def _stand_ins(self) -> StandIns:
        return StandIns(self._history)

    # What the run comes to

    def declared(self, action: Operation) -> None:
        """Number the calls that share a position, as those of branches without plain arguments do. Any thread."""
        action.rank = self._calls_at[action.site]
        self._calls_at[action.site] += 1

    def matched(self, operation: Operation, record: Record) -> list[str]:
        """A call has taken this record. Returns the keys of the actions whose rulings have thereby served their end."""
        if record.input and not operation.has_own_input_of(record) and self._history.is_finished(record):
            self._taken_by_others[record.input] = record
        return self._ruled_keys.pop(record, []) if record.is_excused else []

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

    def _is_unreached(self, finished: Record, new: Operation) -> bool:
        """An accepted difference may have shifted a loop by one item. An action is not reached for its own input."""
        is_displaced = self._taken_by_others.get(new.input) is finished
        return is_displaced or not (self._is_reached(finished) or self._is_skipped(finished))

    def _unreached(self, new: Operation) -> Iterator[Record]:
        """Yield the finished actions that this new one could replace, because the run has not come to them."""
        history = self._history
        if new.group.scope in self.admitted:  # the effect around it has passed all the actions outside it
            inner = (record for record in self._matcher.unused if record.group.scope == new.group.scope)
            yield from filter(history.is_finished, inner)
            return
        self._awaited[:] = [record for record in self._awaited if not self._is_reached(record)]
        for record in self._awaited:
            is_its_own_part = any(scope is new.record for scope in history.scopes_of(record))
            if not (is_its_own_part or self._is_skipped(record)):
                yield record
        if (displaced := self._taken_by_others.get(new.input)) is not None:
            yield displaced

    # New actions

    def _would_send(self, operation: Operation) -> bool:
        """Whether it is an action that has not happened yet, and that nobody has asked for already."""
        history = self._history
        if operation.group.type not in ACTIONS or operation.id in self.admitted:
            return False
        own = operation.record
        if own is None:
            return history.intent_of(operation.id) is None  # an early release has left no record of it
        is_settled = history.is_finished(own) or history.key_of(own) in history.answered
        return not (is_settled or history.awaits_repeat(own))

    def stand_in_for(self, new: Operation) -> Record | None:
        """Return the finished action that an operator has let stand in place of this new one."""
        if not self._history.rulings or not self._would_send(new):
            return None
        return next((action for action in self._stand_ins.candidates(new) if self._is_unreached(action, new)), None)

    def unanswered(self, operation: Operation) -> list[Record]:
        """Return the unreached actions that an operator has not told from this one, if this one would go out."""
        if not self._would_send(operation):
            return []
        return [record for record in self._unreached(operation) if not self._is_answered(record, operation)]

    def _is_answered(self, finished: Record, new: Operation) -> bool:
        history = self._history
        for ruling in history.rulings_on(finished):
            if ruling == UNRELATED_TO_ALL or (not ruling.is_same and ruling.is_about(new)):
                return True
        if not (replaced := history.stands_for(finished)):
            return False
        # It counts as reached, except for a further action of its kind. The operator may have paired the wrong two.
        return not (new.group.target in (finished.group.target, replaced) or new.has_same_data_as(finished))

    def blockers(self, operation: Operation) -> list[Record]:
        """Return the unreached actions that keep an operation from going out, in the order in which they began."""
        if not self._is_repaired:
            return []
        return [finished for finished in self.unanswered(operation) if self._blocks(finished, operation)]

    def _blocks(self, finished: Record, new: Operation) -> bool:
        """After a retry a person is there, so a needless question is cheap. Otherwise it stops a working program."""
        if self._history.precedes_retry(finished):
            return True
        if not self._matcher.is_deployed(finished):
            return False
        if self._matcher.is_waived(finished):
            return self._repeats_despite_policy(new, finished)
        step = self.running_steps.get(new.group.scope)
        is_in_changed_step = step is not None and _is_changed_call(step, self.outermost(finished))
        return is_in_changed_step or _is_changed_call(new, finished)

    def _repeats_despite_policy(self, new: Operation, finished: Record) -> bool:
        """The policies "keep" and "restart" ask for new actions to go out, so only a plain repeat stops one."""
        if new.input == finished.input:
            is_in_other_step = new.group[:2] == finished.group[:2] and new.group.scope != finished.group.scope
            return is_in_other_step or _is_changed_call(new, finished)
        has_edited_constant = new.has_statement_of(finished) and not self._matcher.names_a_constant(finished, new)
        return has_edited_constant and _is_changed_call(new, finished)

    def stop_before(self, new: Operation, blockers: list[Record]) -> Divergence:
        """Return the error for a new action. It shows the most similar finished action first."""

        def differences(finished: Record) -> tuple[bool, ...]:
            has_other_data = not new.has_same_data_as(finished)
            is_other_item = not new.has_item_of(finished)
            is_taken = bool(self._history.stands_for(finished))
            is_elsewhere = new.position.after != finished.position.after
            return has_other_data, is_other_item, is_taken, is_elsewhere, new.group != finished.group

        ordered = sorted(blockers, key=differences)
        closest = ordered[0]
        why = (
            f"an earlier run has made the {closest.group} ({closest.id!r}), and this one does not "
            f"come to it before a new {new.group}"
        )
        return Divergence(why, conflict=self._history.conflict(Situation.NEW_ACTION, ordered, new))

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


def _is_changed_call(new: Operation, finished: Record) -> bool:
    """Whether a deploy has put a new action or step in the very place of a finished one, as another form of its call.

    This must not hold for a handler that merely takes another path now that a step succeeds.
    """
    is_in_its_place = new.position == finished.position and new.has_item_of(finished)
    if new.record is not None or not is_in_its_place or new.handles_error != finished.handles_error:
        return False
    if new.has_statement_of(finished):
        return not finished.has_key  # an unchanged call names other work by another key, as with `key=ctx.attempt`
    is_rewritten = new.version != finished.version
    return is_rewritten and (new.has_same_data_as(finished) or new.group == finished.group)
