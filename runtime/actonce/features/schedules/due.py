"""Hands the schedules that are due to the `Scheduler`. RAM holds one position in the index for each kind."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial

from msgspec import structs

from actonce.core.errors import ArchiveDamaged, ConfigError
from actonce.core.settings import Settings
from actonce.core.world import World
from actonce.features.schedules.occurrences import NOT_BEFORE_MS, Occurrences, StoredSchedule
from actonce.features.schedules.scheduler import MISSED_AFTER_S, SCAN_MAX, Delays, Progress, Scheduler
from actonce.features.schedules.store import DUE, HEADS, IndexRow, ScheduleStore, Stored, before_due, due_of
from actonce.guards.guard import Guards
from actonce.model.schedule import NEVER
from actonce.storage.ledger import Ledger
from actonce.tasks.readiness import Terms
from actonce_crdt import place

ROWS_PER_TICK = 32
STALE_AFTER_S = 30.0
"""A row may arrive before its definition, which another replica wrote. So one that fits nothing gets a second look."""
TRIM_EVERY_S = 3600.0

_ROW = f"l:{DUE}"
_HEAD = place("m", HEADS)


@dataclass(slots=True)
class _Position:
    """Where this replica stands in the index of one kind."""

    after: str = before_due(NEVER)
    """No row up to this member needs a look."""
    delays: Delays = field(default_factory=Delays)
    doubted: dict[str, float] = field(default_factory=dict)
    """The rows that fitted nothing -> when they get their second look."""
    scanned_at: float = -math.inf
    trimmed_at: float = -math.inf

    def rewind(self, due: int) -> None:
        self.after = min(self.after, before_due(due))


class DueSchedules:
    """The index on one replica. As for a declared schedule, the replica ranked first for a kind writes its tasks."""

    def __init__(
        self,
        *,
        world: World,
        settings: Settings,
        ledger: Ledger,
        store: ScheduleStore,
        scheduler: Scheduler,
        occurrences: Occurrences,
        guards: Guards,
        is_copying: Callable[[], bool],
        wall: Callable[[], float],
    ) -> None:
        """
        Args:
            is_copying: whether rows of a peer's archive are still to come.
            wall: the replicas' common time.
        """
        self._world = world
        self._settings = settings
        self._ledger = ledger
        self._store = store
        self._scheduler = scheduler
        self._occurrences = occurrences
        self._guards = guards
        self._is_copying = is_copying
        self._wall = wall
        self._positions: dict[str, _Position] = defaultdict(_Position)

    def recover(self) -> None:
        """The journal has been read."""
        self._occurrences.changed(self._ledger.tasks.resident)
        self.rescan()
        for schedule in self._occurrences.busy_schedules():
            self._look_for_standstill(schedule)

    def rescan(self) -> None:
        """Look at all rows again."""
        for kind in self._store.kinds():
            self._positions[kind].rewind(0)

    def changed(self, keys: Iterable[str]) -> None:
        """Handle new entries and archive rows."""
        for key in keys:
            if not key.startswith((_ROW, _HEAD)):
                continue
            if key.startswith(_HEAD):
                self._look_for_standstill(key.removeprefix(_HEAD))
            else:
                kind, _, member = key.removeprefix(_ROW).partition("\0")
                position = self._positions[kind]
                if member <= position.after and self._store.has_row(kind, member):
                    position.rewind(due_of(member))

    def _look_for_standstill(self, schedule: str) -> None:
        """Judge a schedule that has advanced or changed. Every replica does, whichever writes its tasks."""
        standstills = self._scheduler.standstills
        if unfinished := self._occurrences.unfinished(schedule):
            with suppress(ArchiveDamaged, ConfigError):  # the latter: this host lacks the time zone
                stored = self._store.get(self._ledger.task(min(unfinished)).conversation, schedule)
                if stored is not None and not stored.head.is_paused:
                    occurrences = [
                        one.unix_s for one in unfinished.values() if one.generation == stored.head.generation
                    ]
                    if occurrences and min(occurrences) < stored.head.cursor:
                        standstills.observe(
                            StoredSchedule.of(stored), oldest=min(occurrences), cursor=stored.head.cursor
                        )
                        return
        standstills.forget(schedule)

    def times(self) -> Iterator[int]:
        """For each kind that this replica serves, a time before which nothing is due."""
        return (due_of(position.after) for kind, position in self._positions.items() if self._serves(kind))

    def stored_kinds(self) -> list[str]:
        """Read from the index which kinds have schedules."""
        return [kind for kind in self._store.kinds() if any(map(self._store.at_row, self._store.index(kind, "")))]

    def kinds_without(self, has_handler: Callable[[str], bool]) -> list[str]:
        """The kinds that have schedules and no handler."""
        found = []
        for kind in sorted(self._positions):
            with suppress(ArchiveDamaged):
                if not has_handler(kind) and any(map(self._store.at_row, self._store.index(kind, ""))):
                    found.append(kind)
        return found

    def tick(self) -> None:
        """Begin what is due. The caller has checked that we may act at this moment."""
        if not self._positions:
            return
        wall = self._wall()
        for kind, position in list(self._positions.items()):
            if due_of(position.after) <= wall and self._serves(kind):
                with suppress(ArchiveDamaged):  # a row of the index itself, which a peer repairs
                    self._scan(kind, position, wall)

    def _serves(self, kind: str) -> bool:
        scheduler = self._scheduler
        return scheduler.is_active(kind) and scheduler.is_keeper(kind) and not self._guards.of(kind).is_cut_off()

    def _scan(self, kind: str, position: _Position, wall: float) -> None:
        if wall - position.scanned_at > MISSED_AFTER_S:  # that was no backlog, but a pause or an absence
            position.delays = Delays()
        position.scanned_at = wall
        position.delays.busy_since = min(position.delays.busy_since, wall)
        rows: list[IndexRow] = []
        for row in self._store.index(kind, position.after):
            rows.append(row)
            if due_of(row.member) > wall or len(rows) > ROWS_PER_TICK:
                break
        visited = position.after
        position.after = before_due(NEVER)  # the rows that the visits add lower it again
        occurrences = 0
        for number, row in enumerate(rows):
            if due_of(row.member) > wall:
                position.rewind(due_of(row.member))
            elif number == ROWS_PER_TICK or occurrences >= SCAN_MAX or self._scheduler.holds(position.delays, wall):
                position.after = min(position.after, visited)
                break
            else:
                occurrences += self._visit(row, position, wall)
                visited = row.member
        if due_of(position.after) > wall:
            position.delays = Delays()
            self._trim(kind, position, wall)

    def _visit(self, row: IndexRow, position: _Position, wall: float) -> int:
        """Returns the number of occurrences that it has scanned."""
        now = self._world.now()
        second_look_at = position.doubted.pop(row.member, None)
        with suppress(ArchiveDamaged, ConfigError):  # the latter: this host lacks the time zone
            stored = self._store.at_row(row)
            if stored is not None:
                return self._fire(stored, position, wall) if self._ledger.slots.serves(row.conversation) else 0
            if second_look_at is not None and second_look_at <= now and not self._is_copying():
                self._store.remove_stale(row)
                return 0
        if second_look_at is None or second_look_at <= now:
            second_look_at = now + STALE_AFTER_S
            self._world.call_later(STALE_AFTER_S + self._settings.tick_s, partial(position.rewind, due_of(row.member)))
        position.doubted[row.member] = second_look_at
        return 0

    def _fire(self, stored: Stored, position: _Position, wall: float) -> int:
        schedule = StoredSchedule.of(stored)
        unfinished = self._occurrences.unfinished(stored.id).values()
        progress = Progress(
            schedule,
            terms=Terms(
                not_before_ms=NOT_BEFORE_MS,
                conversation=stored.conversation,
                origin=stored.conversation,
                group=stored.definition.group,
            ),
            cursor=stored.head.cursor,
            open=sorted(one.unix_s for one in unfinished if one.generation == stored.head.generation),
            delays=position.delays,
            is_quiet=True,
        )
        self._scheduler.begin_due(progress, wall, ours=True)
        left = [occurrence for occurrence in progress.unknown if schedule.task(occurrence) not in self._ledger.tasks]
        if progress.cursor in progress.missed:  # the scan ended among missed ones, which may be the newest
            left += progress.missed
        if left:
            head = structs.replace(stored.head, cursor=min(left) - 1, due=min(left))
        else:
            head = structs.replace(stored.head, cursor=progress.cursor, due=progress.next_occurrence)
        if head.has_ended:
            self._store.end(stored.id, head, stored)
        else:
            self._store.save(replace(stored, head=head), stored)
        return progress.scanned

    def _trim(self, kind: str, position: _Position, wall: float) -> None:
        if wall - position.trimmed_at < TRIM_EVERY_S or self._is_copying():
            return
        position.trimmed_at = wall
        first = next(self._store.index(kind, ""), None)
        oldest = NEVER if first is None else due_of(first.member)
        position.doubted = {member: at for member, at in position.doubted.items() if due_of(member) >= oldest}
        self._store.trim(kind, max(0, min(oldest, int(wall - self._settings.forget_after_s))))
