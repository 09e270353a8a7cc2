"""A run's reads of `ctx.memory`. Pure.

**Invariant: a recorded result stays with the memory that it was made from.** A rerun reads current memory. It starts
again with what an earlier run has read, which is then *pinned*, in two cases:

- Names have changed, and that changes what a finished operation is given (`memory_trials.py`). They keep their recorded
  *versions*, so the task removes and rewrites only what that operation has handled.
- The run still leaves its path before a wait. It then gets the *values* that were read, which it may not overwrite.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Collection, Iterator
from dataclasses import replace
from itertools import count, takewhile
from typing import Any

import msgpack

from actonce.features.replay.history import History
from actonce.features.replay.identity import WholeInput, of_whole_call
from actonce.features.replay.memory.draws import Draws
from actonce.features.replay.memory.experiments import MemoryExperiment
from actonce.features.replay.memory.read_notes import TAKEN, TOTAL, Key, Noted, Place, ReadNotes, tag
from actonce.features.replay.operations import Divergence, Operation
from actonce.features.replay.recorded import BEGINNING, MEMORY, is_approval, signal_in
from actonce.features.replay.records import EFFECT, MAIN, POST, STEP, WAIT, Record
from actonce_crdt import parse_ref

BYTES_MAX = 64 * 1024
"""For the values before one wait. Further ones are not recorded."""
READ_BYTES = 32
VERSIONS_MAX = 64
"""For one name between two operations. Further reads count as reads of the last version."""
NAMES_PER_PIN = 12
RESTARTS_MAX = 3
"""After so many runs in a row have each found more names to pin, the next one keeps all that have changed."""

SKIPPABLE = "\0"
"""In place of a step's label, for code that a framework skips once it has recorded its next step."""

_KEPT = f"{MEMORY} kept"
_SWITCHED = f"{MEMORY} switched"
_INPUT: Key = ("", "input")
"""The digest of a step with a key, which its record lacks."""


class Reads:
    """The reads of one run. Any thread."""

    def __init__(
        self,
        history: History,
        *,
        reopened_epoch: int,
        attempt: int,
        has_versions: bool,
        load: Callable[[bytes], bytes],
        trial: MemoryExperiment | None,
    ) -> None:
        """`has_versions`: the mesh version allows their notes. `load` reads a note that is a blob."""
        self.has_versions = has_versions
        self.is_active = False
        """The run has read a version, or has inherited notes."""
        self.unwritten: deque[tuple[str, bytes]] = deque()
        """The notes that must be written before the next operation runs."""
        self.round = 0
        """How many waits the run has come to. An approval of what was made from pinned memory does not count."""
        self.has_replayed_step = False
        """Since the last wait."""
        self.renews_values = False
        """`settle` has let the run go on with other values than it has read before its earlier waits."""
        self.draws = Draws(is_reopened=reopened_epoch >= 0)
        self._pins = history.pins
        self._trial = trial or MemoryExperiment()
        self._notes = ReadNotes(history.reads, load)
        self._switch_pin = f"{_SWITCHED} {attempt}"

        self._values: dict[str, Noted] = {}
        """By the wait that followed them, until the run has come to that."""
        self._new_values: Noted = {}
        self._room = BYTES_MAX
        self._stale: set[Key] = set()
        self._other_values: set[str] = set()
        """The names whose values are not as before a wait."""

        self._ahead: dict[Record, str] = {}
        """The operations that followed reads and led to an outcome, with their tags, until the run comes to them."""
        self._skipped: list[tuple[str, int]] = []
        """The replayed steps whose functions had read, each with its `round`."""
        self._with_reads: set[str] = set()
        self._new_versions: dict[str, Noted] = {}
        """What was read since the last operation, under "", and in each running step."""
        self._numbers: Counter[Key] | None = None
        self._last_reads: Noted = {}
        """The recorded version that the latest read has got, or None for the current one."""
        self._replayed: Noted = {}
        self._changed: set[str] = set()
        """The names of which the run has seen newer versions."""
        self._harmless: set[str] = set()
        """Of those, the names of which it has only read single values."""
        self._outdated: set[str] = set()
        """Of those, the names that a finished operation may have been given."""
        self._suspects: set[str] = set()
        """Of those, the names that `settle` has yet to judge."""
        self._inputs: dict[str, WholeInput] = {}
        self._fits = True
        """No finished operation may have had other input."""
        self._has_settled = False
        self._is_testable = True
        """The inputs are visible, and a pin brings back all that has changed."""
        self._found: set[tuple[Key, Any]] = set()
        """The current versions at the reads that an earlier run has made too."""
        self._served: set[str] = set()
        """The names for which it has been given older versions."""
        self._replaced: set[str] = set()
        self._reduced: set[str] = set()
        """The replaced names, and the counters that it has lowered."""
        self._taken: dict[str, dict[str, tuple[Any, ...]]] = {}
        if history.reads:
            self._inherit(history, reopened_epoch)

    def _inherit(self, history: History, reopened_epoch: int) -> None:
        self.is_active = True
        self._values = self._notes.values(after_epoch=reopened_epoch)
        self._with_reads = self._notes.has(Place.INSIDE)
        noted = self._notes.has(Place.BEFORE)
        last = max((one.began for one in history.records.values() if one.is_binding), default=BEGINNING)
        tags = {one: tag(one.id) for one in history.records.values() if one.began <= last}
        self._ahead = {one: its_tag for one, its_tag in tags.items() if its_tag in noted}

    # Versions

    def version(self, name: str, what: str, current: Any, *, is_blind: bool = False) -> Any:
        """Note a read, and return the version that an earlier run has read here, or else None. See `differs`.

        Args:
            is_blind: a write asks, and the handler sees nothing. That write keeps its first version without a restart,
                unless the handler has seen a newer one.
        """
        key = (name, what)
        self.is_active = True
        self._numbers = numbers = self._numbers or Counter()
        number = numbers[key]
        numbers[key] += 1
        recorded = next((noted[key] for noted in self._notes_ahead() if key in noted), ())
        earlier = next((version for first, version in reversed(recorded) if first <= number), None)
        if earlier is not None:
            self._found.add((key, current))
        if is_blind and name in self._changed:
            earlier = None
        used = earlier if earlier is not None and (is_blind or self.is_kept(name)) else current
        self._last_reads[key] = earlier if used is earlier else None
        runs = self._new_versions.setdefault("", {}).setdefault(key, [])
        if not runs or (runs[-1][1] != used and len(runs) < VERSIONS_MAX):
            runs.append((number, used))
        return earlier

    def differs(self, name: str, *, is_harmless: bool = False) -> bool:
        """Report that a name is not as in its earlier version. Returns whether the run is to get that version.

        Args:
            is_harmless: the read is of a single value, such as a token. That matters only if the name is written.
        """
        if self.is_kept(name):
            self._served.add(name)
            self._is_testable &= not (is_harmless and name in self._trial.names)
            return True
        if not is_harmless:
            self._harmless.discard(name)
        elif name not in self._changed and name not in self._replaced:
            self._harmless.add(name)
        self._changed.add(name)
        return False

    def choose(self, name: str, what: str, current: Any) -> Any:
        """Return what the handler gets of a counter or a text, which is its own version."""
        earlier = self.version(name, what, current)
        if earlier is not None and what == TOTAL:
            self.draws.counter_moved(name, current[0] - earlier[0])
        return earlier if earlier is not None and earlier != current and self.differs(name) else current

    def is_kept(self, name: str) -> bool:
        """Whether the run gets the recorded versions of this name."""
        trial = self._trial
        is_tried = trial.restarts >= RESTARTS_MAX or (trial.second is None and name in trial.names)
        return is_tried or (bool(self._pins) and self._has_pin(name) and not self.is_released(name))

    def is_released(self, name: str) -> bool:
        """Whether this attempt has failed with the recorded versions of the name, and so reads it anew."""
        return self._switches(name) % 2 == 1

    def _switches(self, name: str) -> int:
        """How often this attempt has switched between the recorded and the current version: at most three times."""
        return sum(pin.startswith(f"{self._switch_pin} ") and tag(name) in pin for pin in self._pins)

    def _has_pin(self, name: str) -> bool:
        its_tag = tag(name)
        return any(pin.startswith(f"{_KEPT} ") and its_tag in pin for pin in self._pins)

    def took(self, name: str, item: tuple[Any, ...]) -> None:
        """Note a popped item, which another task may remove before a rerun."""
        self._new_versions.setdefault("", {}).setdefault((name, TAKEN), []).append(item)

    def taken(self, name: str) -> dict[str, tuple[Any, ...]]:
        """The items that an earlier run has popped, in order and by member. The caller removes those that it pops."""
        if name not in self._taken:
            items = sorted(item for noted in self._notes_ahead() for item in noted.get((name, TAKEN), ()))
            self._taken[name] = {item[0]: item for item in items}
        return self._taken[name]

    def read_in_step(self, step: str, name: str, what: str, version: Any) -> None:
        """Note a read by a step's function, on which a later write of the handler may rest."""
        self.is_active = True
        self._last_reads[name, what] = None
        self._new_versions.setdefault(step, {}).setdefault((name, what), [(0, version)])

    def last_read(self, name: str, what: str, *, spans_waits: bool = True) -> Any:
        """The recorded version on which the run's work rests, or None. A removal takes no more than that."""
        if (name, what) in self._last_reads:
            return self._last_reads[name, what]
        version, its_round = self.of_skipped_steps(name, what) or (None, -1)
        return version if spans_waits or its_round == self.round else None

    def of_skipped_steps(self, name: str, what: str) -> tuple[Any, int] | None:
        """The latest such read by a step that this run has replayed, and the `round` of that step."""
        for step, its_round in reversed(self._skipped):
            for _, version in self._notes.versions[Place.INSIDE, step].get((name, what), ()):
                return version, its_round
        return None

    def _notes_ahead(self) -> Iterator[Noted]:
        return (self._notes.versions[Place.BEFORE, one] for one in list(self._ahead.values()))

    # Operations

    def matched(self, operation: Operation, record: Record) -> None:
        """The run has come to a recorded operation. If its input may differ, `settle` finds out why."""
        may_differ = bool(self._changed or self._trial.names) and self._may_be_outdated(operation, record)
        if may_differ:
            self._fits = False
            self._outdated |= self._changed
            # An approval decides on what it shows, unless the handler changes that name.
            self._suspects |= self._changed & self._replaced if _is_asked(record) else self._changed - self._harmless
            self._is_testable &= not _has_hidden_input(operation)
        if not self._has_settled and (may_differ or record.id in (self._trial.first or ())):
            given = operation.call or operation.body
            is_needed = given and (self._is_testable or self.draws.numbers())
            self._inputs[record.id] = of_whole_call(given if is_needed else operation.input.hex())
        if record.group.scope or not (record.is_binding or self._ahead):
            return
        self.has_replayed_step |= record.has_outcome and record.group.type == STEP and not operation.is_built_in
        if record.has_outcome and tag(record.id) in self._with_reads:
            self._skipped.append((tag(record.id), self.round))
            for key in self._notes.versions[Place.INSIDE, tag(record.id)]:
                self._last_reads.pop(key, None)
        for key, runs in self._take_versions().items():
            first = runs if key[1] == TAKEN else [(0, runs[0][1])]
            if key[1] == TAKEN or key not in self._replayed:
                self._replayed.setdefault(key, []).extend(first)
        self._ahead.pop(record, None)
        is_in_order = record.position.branch == MAIN and not record.is_parallel
        for earlier in list(takewhile(lambda one: one.began < record.began, self._ahead)):
            if is_in_order or (earlier.is_skippable and not operation.is_skippable):
                del self._ahead[earlier]

    def begins(self, operation: Operation) -> None:
        """An operation outside any step is about to run. Queue the notes on what it may be given."""
        renewed = {key: runs for key, runs in self._replayed.items() if key[0] in self._changed - self._outdated}
        renewed = {key: runs for key, runs in renewed.items() if not self.is_released(key[0])}
        self._replayed = {}
        self._queue(Place.RENEWED, operation.id, {(name, TAKEN): [] for name, _ in renewed} | renewed)
        versions = self._take_versions()
        if operation.keyed_input is not None:
            versions[_INPUT] = [(0, operation.keyed_input)]
        known = self._notes.versions.get((Place.BEFORE, tag(operation.id)), {}) if versions else {}
        if known != {key: tuple(runs) for key, runs in versions.items()}:
            self._queue(Place.BEFORE, operation.id, versions)

    def step_ended(self, label: str) -> None:
        """Queue the note on what the function of a step has read."""
        self._queue(Place.INSIDE, label, self._new_versions.pop(SKIPPABLE, {}) | self._new_versions.pop(label, {}))

    def _take_versions(self) -> Noted:
        self._numbers = None
        return self._new_versions.pop("", {})

    def _queue(self, place: Place, operation: str, noted: Noted) -> None:
        if noted and self.has_versions:
            self.unwritten.extend(self._notes.pack(place, operation, noted))

    def _may_be_outdated(self, operation: Operation, record: Record) -> bool:
        """Whether it has finished, and cannot be shown to have had this input."""
        if not record.is_binding or record.group.type == WAIT or operation.is_built_in or operation.may_differ:
            return False
        if record.group.type == STEP and operation.has_key:
            noted = self._notes.versions.get((Place.BEFORE, tag(record.id)), {})
            return noted.get(_INPUT) != ((0, operation.keyed_input),)
        if record.group.type in (STEP, EFFECT):
            has_same_objects = operation.surrounding_words == record.surrounding_words
            return not (operation.is_all_data and has_same_objects and operation.has_input_of(record))
        return not operation.has_input_of(record)

    # Restarts

    def settle(self) -> list[str]:
        """Decide on the changed names before the run does anything new, or ends. Returns the pins to write.

        Where a trial could prove nothing, all names are pinned except the counters from which the run draws a number.
        That includes what turns up after the run's first new operation, which no trial would reach.

        Raises:
            Divergence: the handler must start again, as the next run of a trial or with pinned names.
        """
        tried = self._tried()
        is_unproven = self._has_settled or not self._is_testable or self._trial.has_new_objects(self._inputs)
        if is_unproven:
            self._pin((self._suspects | tried) - self.draws.numbers())
        if not self._has_settled:
            self._advance_trial(tried)
        if is_unproven:
            self.draws.unproven |= self._suspects & self.draws.numbers()
        cleared = {name for name in self._suspects if not self._has_pin(name)}
        self.renews_values = not cleared.isdisjoint(self._other_values)
        self._outdated -= cleared
        self._other_values -= cleared
        self._suspects = set()
        self._trial = MemoryExperiment()
        self._has_settled = True
        return _subjects(_KEPT, tried)

    def awaits_trial(self) -> bool:
        """Whether a trial is yet to decide on all values that have changed, so that a wait need not."""
        is_due = not self._has_settled and bool(self._suspects or self._trial.names)
        return is_due and self._other_values <= self._suspects

    def _advance_trial(self, tried: set[str]) -> None:
        """Return if the run may go on with the memory that it has had. Raises `Divergence` otherwise."""
        trial = self._trial
        if trial.second is not None:
            if trial.is_old_memory_needed(self._inputs, self._versions_of(trial.names)):
                self._pin(trial.names)
        elif trial.first is not None and (not self._fits or tried <= self.draws.numbers()):
            raise _try(replace(trial, second=dict(self._inputs)))
        if self._first_to_pin(tried) != tried:
            self._pin(tried)
        suspects = {name for name in self._suspects if not self._has_pin(name)}
        if suspects.difference(trial.names):
            raise _try(MemoryExperiment(names=suspects, first=dict(self._inputs), versions=self._versions_of(suspects)))

    def _versions_of(self, names: Collection[str]) -> set[object]:
        return {(key, version) for key, version in self._found.copy() if key[0] in names}

    def _tried(self) -> set[str]:
        """Return the names that this run has kept without a pin."""
        return {name for name in self._served if not self._has_pin(name)}

    def _first_to_pin(self, names: set[str]) -> set[str]:
        """Names are pinned together, so that a list and its total agree. But the task may do with a new draw."""
        return names - self.draws.contested() or names

    def outdate(self) -> None:
        """The run has not come to a finished operation. Raises `Divergence` if changed memory may be the cause."""
        self._outdated |= self._changed
        self._pin(self._changed - self._harmless - self.draws.numbers())  # a slower branch may yet come to it

    def replaces(self, name: str) -> None:
        """The run replaces or removes a part of this name. Raises `Divergence` if that could lose anything."""
        self._harmless.discard(name)
        self._replaced.add(name)
        read_in_steps = (key[0] for step, _ in self._skipped for key in self._notes.versions[Place.INSIDE, step])
        if name in self._outdated - self._suspects or (name in self._changed and name in read_in_steps):
            self._pin([name])
        self.reduces(name)

    def reduces(self, name: str) -> None:
        """The run takes something out of this name. Raises `Divergence` if it has read it anew only for an error."""
        self._reduced.add(name)
        if self._switches(name) == 1:
            raise self._switch("its error may not have come from the memory that it had read", [name])

    def release(self) -> None:
        """The handler has failed, and may be waiting for what was hidden from it. Raises `Divergence` to show that."""
        if names := self._served - self._reduced:
            raise self._switch("it has failed with the memory that it had read", names)

    def _switch(self, why: str, names: Collection[str]) -> Divergence:
        first = min(map(self._switches, names))
        due = [name for name in names if self._switches(name) == first]
        return Divergence(why, memory_pins=_subjects(f"{self._switch_pin} {first}", due), is_accepted=True)

    def cure(self, cause: Divergence | None = None) -> Divergence | None:
        """Return how the run starts again with recorded reads, if it has had others, which may explain `cause`."""
        if cause is not None and (cause.memory_pins or cause.trial is not None):
            return cause
        spared = self.draws.numbers() if cause is None else set()
        if (restart := self._keep((self._suspects | self._tried()) - spared)) is not None:
            return restart
        if self._other_values and MEMORY not in self._pins:
            return Divergence("memory has changed since it was read", memory_pins=[MEMORY], is_accepted=True)
        return None if cause is None or cause.is_accepted else self._keep(self._changed - self._harmless)

    def _pin(self, names: Collection[str]) -> None:
        if (restart := self._keep(names)) is not None:
            raise restart

    def _keep(self, names: Collection[str]) -> Divergence | None:
        if not (new := {name for name in names if not self._has_pin(name)}):
            return None
        pins = _subjects(_KEPT, self._first_to_pin(new))
        trial = MemoryExperiment(restarts=(self._trial.restarts + 1) % (RESTARTS_MAX + 1))
        return Divergence("memory has changed since its steps ran", memory_pins=pins, trial=trial, is_accepted=True)

    def reuses(self) -> list[tuple[str, str]]:
        """Return each name from which the run has drawn what another task has drawn too, with a line for the log."""
        return self.draws.describe(self._served)

    # Values

    def read(self, name: str, what: str, value: Any) -> Any:
        """What the handler gets in place of this current value."""
        key = (name, what)
        recorded = next((one[key] for one in list(self._values.values()) if key in one), value)
        self._stale.discard(key)
        if recorded != value:
            self._other_values.add(name)
            if MEMORY in self._pins:
                self._stale.add(key)
                self._outdated |= self._changed & {name}
                return recorded
        stored = value[1] if isinstance(value, tuple) else value
        size = READ_BYTES + len(name) + len(what) + (len(stored) if isinstance(stored, bytes | str) else 0)
        is_blob = isinstance(stored, bytes) and parse_ref(stored) is not None  # it may be deleted meanwhile
        if key not in self._new_values and size <= self._room and not is_blob:
            self._room -= size
            self._new_values[key] = value
        return value

    def read_each(self, name: str, what: str, items: Iterator[Any]) -> Iterator[Any]:
        """As `read`, for as many items as the handler takes."""
        for index in count():
            if (item := self.read(name, f"{what} {index}", next(items, None))) is None:
                return
            yield item

    def is_recorded(self, name: str, what: str) -> bool:
        """Whether an earlier run made this read before a wait that is still ahead."""
        return any((name, what) in one for one in list(self._values.values()))

    def is_stale(self, name: str, what: str) -> bool:
        """Whether the latest such read has got another value than the current one."""
        return (name, what) in self._stale

    def wait_begins(
        self, wait: str, is_written: Callable[[str], bool], *, is_approval: bool
    ) -> list[tuple[str, bytes]]:
        """Return the note, if any, for the values since the last wait. What the handler replaces is left out."""
        values = {key: value for key, value in self._new_values.copy().items() if not is_written(key[0])}
        self.round += not (is_approval and self._served)
        self.has_replayed_step = False
        self._values.pop(tag(wait), None)
        self._new_values = {}
        self._room = BYTES_MAX
        if values and not self.has_versions:
            return [(wait, msgpack.packb(list(values.items())))]
        return list(self._notes.pack(Place.WAIT, wait, values))


def _is_asked(record: Record) -> bool:
    """Whether it is a post that leads up to an approval."""
    wait = record.sealed_by if record.group.type == POST else None
    return wait is not None and bool(wait.event or is_approval(signal_in(wait.group.target)))


def _has_hidden_input(operation: Operation) -> bool:
    """Whether a trial may miss a part of its input, as in a framework's step or in a worker process."""
    if operation.group.type == STEP and operation.has_key and operation.keyed_input is None:
        return True
    return not (operation.call or operation.body)


def _try(trial: MemoryExperiment) -> Divergence:
    return Divergence("memory has changed since its steps ran", trial=trial, is_accepted=True)


def _subjects(kind: str, names: Collection[str]) -> list[str]:
    tags = [tag(name) for name in sorted(names)]
    return [" ".join([kind, *tags[first : first + NAMES_PER_PIN]]) for first in range(0, len(tags), NAMES_PER_PIN)]
