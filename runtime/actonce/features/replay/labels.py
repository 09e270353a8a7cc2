"""Gives each new operation of a handler an id that no recorded operation has. Pure.

A step, an effect or a wait gets a *label*: the first call of "fetch" is `fetch`, the next `fetch#2`, and so on. A post
or a child gets the next number within its *scope*, which is the step around it, or the handler. An operation that has
found its record keeps the recorded id instead, since services remember the keys that are made from it.

Releases before 0.4.0 stored a plain step's outcome without a record, under its label and a *fingerprint* of the steps
before it (see `legacy.py`). A first run numbers as they did, so its label also leads a step to such an outcome. The
last part of this module checks those *positional* outcomes.
"""

from __future__ import annotations

from collections import Counter

from actonce.core.errors import KeyReused
from actonce.features.replay import legacy
from actonce.features.replay.history import History
from actonce.features.replay.operations import Divergence
from actonce.features.replay.recorded import BEGINNING, WAITS
from actonce.features.replay.records import Group, Record, bounded, numbered


class Labels:
    """The labels of one attempt. The arguments are as in `Matcher`."""

    def __init__(self, history: History, *, waived_epoch: float, keeps_results: bool) -> None:
        self._history = history
        self._waived_epoch = waived_epoch
        self._keeps_results = keeps_results
        self._names = {label: record.group.target for label, record in history.records.items() if not record.has_key}
        """The labels that are taken, each with the name of its operation."""
        self._taken_up_to = Counter[str]()
        """By name, a count up to which all labels are taken, so that `peek` need not search from 1."""
        self._calls = Counter[str]()
        """By name, how far `next_call` has counted."""
        self.skipped: set[str] = set()
        """The ids of the operations in finished blocks, such as tool calls, which the run does not enter again."""
        self._numbers = Counter[tuple[str, str]]()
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
        """Use up the labels of a finished block. An id comes twice if a failed post was repeated."""
        for operation_id in ids:
            if operation_id in self.skipped:
                self.next_call(f"{operation_id} again")
            self.skipped.add(operation_id)

    def peek(self, name: str, *, fits_key: bool = False, before: str | None = None) -> str:
        """Return the first free label of this name, without taking it.

        Args:
            fits_key: the label becomes part of an effect's key, so a long one is shortened.
            before: skip the labels of positional outcomes that have another fingerprint than this.

        Raises:
            KeyReused: a step of another name has that label, as one named "fetch#2" would.
        """
        count = self._taken_up_to[name]
        while True:
            count += 1
            label = bounded(numbered(name, count)) if fits_key else numbered(name, count)
            if label not in self._names:
                if before is None or self._positional.get(label, before) == before:
                    return label
            elif self._names[label] != name and not fits_key:
                raise KeyReused(
                    f"two steps would be called {label!r}, as a name that comes again is: give each its own name"
                )
            elif count == self._taken_up_to[name] + 1:
                self._taken_up_to[name] = count

    def take(self, label: str, name: str) -> str:
        """Give this label to an operation of this name, and return the label."""
        self._names[label] = name
        return label

    # Outcomes and intents that earlier releases have stored without a record

    def is_next_entry(self, label: str, before: str, operation: Record) -> bool:
        """Whether the call that would get this label has its outcome or intent stored, and so needs no record."""
        outcome = self._history.recorded.outcomes.get(label)
        if outcome is None:
            return self._history.intent_of(label) is not None
        return operation.has_key or outcome.is_kept or outcome.before == before

    def check_position(self, label: str, before: str) -> None:
        """Note that the run has come to this step, after the steps whose fingerprint is `before`.

        Raises:
            Divergence: an earlier release has recorded other steps up to here.
        """
        recorded = self._history.recorded
        outcome = recorded.outcomes.get(label)
        why = "" if self._keeps_results else legacy.misfit(recorded, label, before, self._positional)
        if why:
            epochs = (recorded.outcomes[unused].moment[0] for unused in self._positional)
            is_waived = all(epoch <= self._waived_epoch for epoch in epochs)
            raise Divergence(why, restarts=True, is_accepted=is_waived)
        self._positional.pop(label, None)
        if outcome is not None:
            self._reached = max(self._reached, outcome.moment)
            is_positional = label not in self._history.records and not label.startswith(WAITS)
            if is_positional and outcome.before != before and recorded.is_provisional(outcome.moment):
                del recorded.outcomes[label]  # it belongs to another path, which an earlier run took after an error

    def saw(self, subject: str) -> None:
        """Note that the run has come to the post or effect with this id."""
        intent = self._history.intent_of(subject) if self._unseen else None
        if intent is not None:
            self._unseen.pop(intent.key, None)

    def has_entries_ahead(self) -> bool:
        """Whether such an outcome or intent is later than all that the run has come to. Any thread may call this."""
        outcomes = self._history.recorded.outcomes
        # Both dicts are copied, since the handler loop may change them meanwhile.
        moments = [outcomes[label].moment for label in list(self._positional)]
        moments += [(intent.epoch, intent.stamp) for intent in list(self._unseen.values())]
        return any(moment > self._reached for moment in moments)
