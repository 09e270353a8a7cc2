"""Decides, for each attribute, between the stored value and the one that this run has set.

`ctx.set_attributes` is not recorded, so a replay calls it again with values that are long outdated. It also skips the
finished steps, and with them the calls inside those. Neither "this run wins" nor "the stored value wins" is right: the
first lets progress fall back to zero, and the second lets a task that succeeds keep the stage of a failed attempt.

So each value is stored with its *place*: the operation whose outcome the handler had received last, and the number of
times that the attribute was set since then. A run replaces a stored value only from that place on. A value whose place
is *abandoned*, as when a failed step runs again, no longer counts.
"""

from __future__ import annotations

import threading  # noqa: TID251 - a lock, for the threads of a plain handler
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from actonce.core.attributes import ATTRIBUTES_MAX, AttributeValue, check_count, values_in
from actonce.core.errors import PayloadTooLarge
from actonce.features.replay.history import History
from actonce.model.run import Run
from actonce_crdt import pack_value, unpack_value

START = ""
"""Stands for an operation in the place of a value that was set before the handler had received any outcome."""
NAMES_MAX = 128
"""The names that a handler may use in all. A removed one keeps its place, or a replay could bring its value back."""
FIRST_USE = threading.Lock()
"""Held while a run's `AttributeSettings` are made, since several of its threads may set their first values at once."""


class Setting(NamedTuple):
    """A value with its place."""

    value: AttributeValue
    after: str
    """The id of the operation whose outcome the handler had received last."""
    number: int
    """How often the attribute had been set since that outcome, this time included."""
    outcomes: int = 0
    """How many outcomes this run had received. It orders the places, and is not stored."""
    step: str = ""
    """The label of the step inside which it was set. It is not stored."""


class Snapshot(NamedTuple):
    """The packed fields of an `Attributes` entry."""

    values: bytes
    places: bytes


class AttributeSettings:
    """The attributes of one run. The handler's threads set them, and the engine thread takes snapshots."""

    def __init__(
        self,
        run: Run,
        history: History,
        *,
        last_outcome: str,
        is_replaying: Callable[[], bool],
        on_change: Callable[[AttributeSettings, bool], None],
    ) -> None:
        """
        Args:
            last_outcome: the operation whose outcome the handler has received last, or `START`.
            is_replaying: whether the handler has yet to come to a recorded operation.
            on_change: asks for a snapshot. Its second argument says whether that is needed at once.
        """
        self._lock = threading.Lock()
        self._is_replaying = is_replaying
        self._on_change = on_change
        self._submitted = values_in(run.submitted_attributes)
        self._stored: dict[str, Setting] = {}
        self._last_snapshot = Snapshot(pack_value({}), pack_value({}))
        self._is_inherited = run.attributes is not None and run.attributes.epoch != run.epoch
        """An earlier claim has written the task's latest entry."""
        if run.attributes is not None:
            places: Any = unpack_value(run.attributes.places)
            self._stored = {name: Setting(value, *places[name]) for name, value in values_in(run.attributes).items()}
            self._last_snapshot = Snapshot(run.attributes.values, run.attributes.places)
        self._stored_places = {setting.after for setting in self._stored.values()}
        self._finished_places = {place for place in self._stored_places if _has_finished(history, place)}
        self._reached_places = {START: 0}
        """The stored places that this run has come to, each with its `Setting.outcomes`."""

        self._own: dict[str, Setting] = {}
        self._last_outcome = last_outcome
        self._outcomes = 0
        self._new_work_from: int | None = None
        """How many outcomes the run had received when it began its first operation without a recorded outcome."""
        self._has_caught_up = False
        """The replay is over. Until then nothing is stored, since the run's values are outdated."""
        self._has_changed = bool(self._stored)
        self._is_snapshot_requested = False
        self.has_ended = False

    # On the handler's side

    def set(self, values: Mapping[str, AttributeValue], step: str) -> None:
        """Set these checked values, or none of them.

        Raises:
            PayloadTooLarge: the task would have too many attributes.
        """
        with self._lock:
            settings = {
                name: Setting(value, self._last_outcome, self._next_number(name), self._outcomes, step)
                for name, value in values.items()
            }
            self._check_limits(self._own | settings)
            self._own.update(settings)
            self._has_changed = True
            self._has_caught_up = self._has_caught_up or not self._is_replaying()
        self._request_snapshot(at_once=False)

    def _next_number(self, name: str) -> int:
        previous = self._own.get(name)
        if previous is None or previous.outcomes != self._outcomes:
            return 1
        return previous.number + 1

    def _check_limits(self, own: Mapping[str, Setting]) -> None:
        """Count what readers would see. A replay's own values may include some that a skipped step has removed."""
        names = own.keys() | self._stored.keys()
        if len(names) + len(self._submitted) <= ATTRIBUTES_MAX:
            return
        if len(names) > NAMES_MAX:
            raise PayloadTooLarge(
                f"the handler would have used {len(names):,} names of attributes, removed ones included; "
                f"the limit is {NAMES_MAX} names"
            )
        values = self._submitted | {name: setting.value for name, setting in self._current(own).items()}
        check_count(sum(value is not None for value in values.values()))

    def outcome_received(self, operation: str) -> None:
        """The handler gets the outcome of this operation, whether that is recorded or new."""
        with self._lock:
            self._last_outcome = operation
            self._outcomes += 1
            is_replayed = self._new_work_from is None or operation in self._finished_places
            if is_replayed and operation in self._stored_places:
                self._reached_places[operation] = self._outcomes
            # A value that this run has now left behind may replace a stored one: see `_replaces`.
            self._has_changed = self._has_changed or bool(self._stored)

    def new_work_begins(self, *, is_wait: bool) -> None:
        """An operation without a recorded outcome begins, or the handler has returned."""
        with self._lock:
            if self._new_work_from is None:
                self._new_work_from = self._outcomes
                self._has_changed = True
            self._has_caught_up = True
        self._request_snapshot(at_once=is_wait)

    def _request_snapshot(self, *, at_once: bool) -> None:
        with self._lock:
            is_needed = self._has_changed and self._has_caught_up and (at_once or not self._is_snapshot_requested)
            self._is_snapshot_requested = self._is_snapshot_requested or is_needed
        if is_needed:
            self._on_change(self, at_once)

    # On the engine thread

    def was_set_in(self, step: str) -> bool:
        """Whether a value was set inside this step. No replay will set that again."""
        with self._lock:
            return any(setting.step == step for setting in self._own.values())

    def take_snapshot(self, *, ended_step: str | None = None) -> Snapshot | None:
        """The fields of a new entry, or None if the stored one says the same."""
        with self._lock:
            self._is_snapshot_requested = False
            if not self._has_caught_up:
                return None
            self._has_changed = False
            current = self._current(self._own, ended_step=ended_step)
            # What has lost once must not return, for example when its rival is set again inside the next step.
            self._stored = {name: stored for name, stored in self._stored.items() if current.get(name) is stored}
            ordered = sorted(current.items())
            snapshot = Snapshot(
                values=pack_value({name: setting.value for name, setting in ordered}),
                places=pack_value({name: [setting.after, setting.number] for name, setting in ordered}),
            )
            # The earlier claim's run may have gone on behind a partition. Only an entry of ours outranks its values.
            must_confirm = self.has_ended and self._is_inherited
            if snapshot == self._last_snapshot and not must_confirm:
                return None
            self._last_snapshot = snapshot
            self._is_inherited = False
            return snapshot

    # The rule

    def _current(self, own: Mapping[str, Setting], *, ended_step: str | None = None) -> dict[str, Setting]:
        """The setting that counts for each name."""
        current = dict(own)
        for name, stored in self._stored.items():
            if self._is_abandoned(stored.after):
                continue
            if name not in own or not self._replaces(own[name], stored, ended_step=ended_step):
                current[name] = stored
        return current

    def _is_abandoned(self, place: str) -> bool:
        """Whether the run has begun new work without coming to this place, whose operation has no outcome any more."""
        still_exists = place in self._reached_places or place in self._finished_places
        return self._new_work_from is not None and not still_exists

    def _replaces(self, own: Setting, stored: Setting, *, ended_step: str | None) -> bool:
        is_new_work = self._new_work_from is not None and own.outcomes >= self._new_work_from
        stored_outcomes = self._reached_places.get(stored.after)
        if stored_outcomes is None:  # the replay has yet to come there, or a framework has skipped that operation
            return is_new_work
        if own.outcomes != stored_outcomes:
            return own.outcomes > stored_outcomes
        if own.number >= stored.number:
            return True
        # Unfinished work runs again, and has not come as far as before. It wins once it can come no further.
        is_final = self.has_ended or own.step == ended_step or own.outcomes < self._outcomes
        return is_new_work and is_final


def _has_finished(history: History, operation: str) -> bool:
    if operation in history.recorded.outcomes:
        return True
    record = history.records.get(operation)
    return record is not None and record.is_binding
