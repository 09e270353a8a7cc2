"""Gives each new operation of a handler an id that no recorded operation has.

A step, an effect or a wait gets a *label*: the first call of "fetch" is `fetch`, the next `fetch#2`, and so on. A post
or a child gets the next number within its *scope*, which is the step around it, or the handler. An operation that has
found its record keeps the recorded id instead, since services remember the keys that are made from it. The callers are
`features/steps/api.py`, `features/effects/functions.py` and `engine/handler/actions.py`.

The last part of this module serves *legacy* runs, which stored a plain step's outcome without a record. A first run
numbers as they did, so its label also leads a step to such an outcome. The words for it:

- A *fingerprint* is a digest of the names of the steps before a step. The variables that hold one are named `before`.
- A *positional* outcome has no record, so only its label and its fingerprint say which call it belongs to.
- An outcome is *provisional* if it followed an error that this run may not get, because the failed step runs again.
- A *moment* says when an entry was written. Later moments compare greater.

The module does no I/O. Only `Labels.check_position` changes the `History`, which is this run's own copy.
"""

from __future__ import annotations

from collections import Counter

from actonce.core.errors import KeyReused
from actonce.features.legacy.records import misfit
from actonce.features.replay.history import History
from actonce.features.replay.operations import Divergence
from actonce.features.replay.recorded import BEGINNING, WAITS
from actonce.features.replay.records import Group, Record, bounded, numbered


class Labels:
    """The labels and numbers that are taken in one run of a handler."""

    def __init__(self, history: History, *, waived_epoch: float) -> None:
        """
        Args:
            history: what earlier runs of the task have stored.
            waived_epoch: if the run does not fit the outcomes of claims up to this epoch, its steps run again, and the
                task does not fail. An operator's retry allows that.
        """
        self._history = history
        self._waived_epoch = waived_epoch
        self._names = {label: record.group.target for label, record in history.records.items() if not record.has_key}
        """The labels that are taken, each with the name of its operation."""
        self._taken_up_to: Counter[str] = Counter()
        """By name, a count up to which all labels are taken, so that `peek` need not search from 1."""
        self._calls: Counter[str] = Counter()
        """By name, how far `next_call` has counted."""
        self.skipped: set[str] = set()
        """The ids of the operations in finished blocks, such as tool calls, which the run does not enter again."""
        self._numbers: Counter[tuple[str, str]] = Counter()
        """By type and scope, the highest number that a post or a child has."""
        self._positional = history.positional()
        """By label, the fingerprints of the positional outcomes that the run has not come to."""
        self._reached = BEGINNING
        """The moment of the latest outcome that the run has come to."""
        self._unseen = dict(history.intents)
        """By key, the intents of the posts and effects that have no record, and that the run has not come to."""
        for record in history.records.values():
            self.count(record)
            self.saw(record.id)

    def count(self, record: Record) -> None:
        """Note that the number of this post or child is taken."""
        counter = (record.group.type, record.group.scope)
        self._numbers[counter] = max(self._numbers[counter], record.number)

    def next_number(self, group: Group) -> int:
        """Return the number for a new post or child. In a first run, that is its position."""
        return self._numbers[group.type, group.scope] + 1

    def next_call(self, name: str) -> str:
        """Return the next label for a call that its name alone identifies, such as one with a key."""
        self._calls[name] += 1
        while self.skipped and numbered(name, self._calls[name]) in self.skipped:
            self._calls[name] += 1
        return numbered(name, self._calls[name])

    def skip(self, ids: list[str]) -> None:
        """Use up the ids of a finished block, such as a tool call, so that no later call gets one of them.

        An id comes twice if the block has repeated a failed post. `engine/handler/actions.py` labels such repeats
        "ID again", "ID again#2" and so on, with `next_call`. So that count must move on as if the block had run.
        """
        for operation_id in ids:
            if operation_id in self.skipped:
                self.next_call(f"{operation_id} again")  # only to count the repeat
            self.skipped.add(operation_id)

    def peek(self, name: str, *, fits_key: bool = False, before: str | None = None) -> str:
        """Return the first free label of this name, without taking it.

        Args:
            fits_key: the label is for an effect inside a step, and `name` is "STEP/EFFECT". The label becomes part of
                the effect's key, so a long one is shortened.
            before: the fingerprint of a parallel step. Labels whose positional outcome has another fingerprint do not
                count as free, or this step would get the result of another one of the same name.

        Raises:
            KeyReused: a step of another name has that label, as one named "fetch#2" would.
        """
        count = self._taken_up_to[name]
        while True:
            count += 1
            label = bounded(numbered(name, count)) if fits_key else numbered(name, count)
            if label not in self._names:
                has_outcome_of_other_step = before is not None and self._positional.get(label, before) != before
                if has_outcome_of_other_step:
                    continue
                return label

            # The record of an effect names it without "STEP/", so with `fits_key` even its own name would differ.
            is_taken_by_other_name = self._names[label] != name and not fits_key
            if is_taken_by_other_name:
                raise KeyReused(
                    f"two steps would be called {label!r}, as a name that comes again is: give each its own name"
                )
            are_all_taken_so_far = count == self._taken_up_to[name] + 1
            if are_all_taken_so_far:  # the next search can begin here, so a long loop does not take quadratic time
                self._taken_up_to[name] = count

    def take(self, label: str, name: str) -> str:
        """Give this label to an operation of this name, and return the label."""
        self._names[label] = name
        return label

    # Outcomes and intents that legacy runs have stored without a record

    def is_next_entry(self, label: str, before: str, operation: Record) -> bool:
        """Whether an outcome or an intent is stored under this label, and belongs to this call.

        The caller then uses that, and does not search the records for the call.

        Args:
            label: the label that the call would get as a new one.
            before: the call's fingerprint.
            operation: the call, in the form in which it would be recorded.
        """
        outcome = self._history.recorded.outcomes.get(label)
        if outcome is None:
            return self._history.intent_of(label) is not None
        # The label of a call with a key holds that key. An outcome `is_kept` if it has outlasted a restart of the
        # steps because it led up to a question. The steps before it may have changed since.
        is_label_enough = operation.has_key or outcome.is_kept
        return is_label_enough or outcome.before == before

    def check_position(self, label: str, before: str) -> None:
        """Check that a step comes where it was stored, note that the run has come to it, and drop a stale outcome.

        Suppose that a legacy run ran "fetch", which raised, then "fallback" and "save", and that the attempt
        failed. Now "fetch" succeeds, so "save" has another fingerprint. Its outcome is provisional, so that is no
        divergence. But it was made from the fallback's data, so it is dropped, and "save" runs again.

        Args:
            before: the step's fingerprint in this run.

        Raises:
            Divergence: a legacy run has recorded other steps up to here.
        """
        recorded = self._history.recorded
        outcome = recorded.outcomes.get(label)
        why = misfit(recorded, label, before, self._positional)
        if why:
            epochs = (recorded.outcomes[unused].moment[0] for unused in self._positional)
            is_waived = all(epoch <= self._waived_epoch for epoch in epochs)
            raise Divergence(why, restarts=True, is_accepted=is_waived)
        self._positional.pop(label, None)
        if outcome is None:
            return
        self._reached = max(self._reached, outcome.moment)

        # A step with a record has been judged by that. A wait cannot simply run again, since it has used its answer up.
        is_positional_step = label not in self._history.records and not label.startswith(WAITS)
        is_of_other_path = is_positional_step and outcome.before != before and recorded.is_provisional(outcome.moment)
        if is_of_other_path:
            del recorded.outcomes[label]  # only this run forgets it, and the stored entry stays

    def saw(self, subject: str) -> None:
        """Note that the run has come to the post or effect with this id."""
        intent = self._history.intent_of(subject) if self._unseen else None
        if intent is not None:
            self._unseen.pop(intent.key, None)

    def has_entries_ahead(self) -> bool:
        """Whether a legacy run has got further than this run, as an outcome or intent without a record shows.

        `ctx.patched` then chooses the old code. Any thread may call this.
        """
        outcomes = self._history.recorded.outcomes
        # Both dicts are copied, since the handler loop may change them meanwhile.
        moments = [outcomes[label].moment for label in list(self._positional)]
        moments += [(intent.epoch, intent.stamp) for intent in list(self._unseen.values())]
        return any(moment > self._reached for moment in moments)
