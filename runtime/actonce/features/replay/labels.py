"""Gives each new operation its id: `name`, `name#2` and so on, or a number within its scope. Pure.

A first run numbers as earlier releases did. That also leads a plain step to the outcome that one of them has recorded.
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
        self._names = {label: one.group.target for label, one in history.records.items() if not one.has_key}
        self._counts = Counter[str]()
        self._calls = Counter[str]()
        self.skipped: set[str] = set()
        """The ids of the operations in finished blocks."""
        self._numbers = Counter[tuple[str, str]]()
        self._positional = history.positional()
        self._reached = BEGINNING
        self._unseen = dict(history.intents)
        for record in history.records.values():
            self.count(record)
            self.saw(record.id)

    def count(self, record: Record) -> None:
        """The number of this post or child is taken."""
        counter = (record.group.type, record.group.scope)
        self._numbers[counter] = max(self._numbers[counter], record.number)

    def next_number(self, group: Group) -> int:
        """Of a new post or child. In a first run, that is its position."""
        return self._numbers[group.type, group.scope] + 1

    def next_call(self, name: str) -> str:
        """The label of a call that its name alone identifies, as one with a key."""
        self._calls[name] += 1
        while self.skipped and numbered(name, self._calls[name]) in self.skipped:
            self._calls[name] += 1
        return numbered(name, self._calls[name])

    def skip(self, ids: list[str]) -> None:
        """Use up the labels of a finished block. An id comes twice if a failed post was repeated."""
        for one in ids:
            if one in self.skipped:
                self.next_call(f"{one} again")
            self.skipped.add(one)

    def peek(self, name: str, *, fits_key: bool = False, before: str | None = None) -> str:
        """The first label of this name that is free.

        Args:
            before: leave out the outcomes of earlier releases that have another fingerprint.

        Raises:
            KeyReused: that is the name of another step.
        """
        count = self._counts[name]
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
            elif count == self._counts[name] + 1:
                self._counts[name] = count

    def take(self, label: str, name: str) -> str:
        """Give a label away, and return it."""
        self._names[label] = name
        return label

    # Entries of earlier releases that are no records

    def is_next_entry(self, label: str, before: str, operation: Record) -> bool:
        """Whether the call that would get this label has such an entry, and so needs no record."""
        outcome = self._history.recorded.outcomes.get(label)
        if outcome is None:
            return self._history.intent_of(label) is not None
        return operation.has_key or outcome.is_kept or outcome.before == before

    def check_position(self, label: str, before: str) -> None:
        """
        Raises:
            Divergence: an earlier release has recorded other steps up to here.
        """
        recorded = self._history.recorded
        outcome = recorded.outcomes.get(label)
        if not self._keeps_results and (why := legacy.misfit(recorded, label, before, self._positional)):
            is_waived = all(recorded.outcomes[one].moment[0] <= self._waived_epoch for one in self._positional)
            raise Divergence(why, restarts=True, is_accepted=is_waived)
        self._positional.pop(label, None)
        if outcome is not None:
            self._reached = max(self._reached, outcome.moment)
            is_positional = label not in self._history.records and not label.startswith(WAITS)
            if is_positional and outcome.before != before and recorded.is_provisional(outcome.moment):
                del recorded.outcomes[label]  # it belongs to the path after an error

    def saw(self, subject: str) -> None:
        """The run has come to the post or effect with this id."""
        if self._unseen and (intent := self._history.intent_of(subject)) is not None:
            self._unseen.pop(intent.key, None)

    def has_entries_ahead(self) -> bool:
        """Whether such an entry is later than all that the run has come to. Any thread."""
        outcomes = self._history.recorded.outcomes
        moments = [outcomes[label].moment for label in list(self._positional)]
        moments += [(one.epoch, one.stamp) for one in list(self._unseen.values())]
        return any(moment > self._reached for moment in moments)
