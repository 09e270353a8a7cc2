"""Takes what erasures cover out of the state and the archive. `runtime/docs/internals/erasure.md` has the argument.

What arrives is *screened* before any other part hears of it, and what was here before is *swept* in bounded steps. A
covered entry of the document is *hidden*: it leaves the state at once, so compaction neither copies nor archives it.
The slots that have moved to another cell are covered in the same way.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import count, islice

from actonce.core.events import Event
from actonce.storage.archive import Archive
from actonce.storage.archive_rows import NO_CLIENT, is_task_key, memory_key, parent_of, subject
from actonce.storage.families import family, resident_links
from actonce.storage.hash_slots import HeldSlots, slot_of_scope
from actonce.storage.residency import Residency
from actonce.storage.scopes import CONVERSATION_INDEX, scope_of, scope_of_key
from actonce_crdt import (
    MOVED,
    SHAPES,
    Doubt,
    EntryId,
    Erase,
    MemoryRecord,
    Note,
    Receipt,
    Record,
    State,
    fold_task,
    is_erased,
    is_moved,
    place,
    read_note,
)
from actonce_crdt.erasure.state import ERASE_PREFIX, covers_task
from actonce_crdt.erasure.stubs import has_stub

SWEEP_ROWS = 128
"""Tasks and rows of memory that one turn visits."""
FAREWELL_S = 5.0
"""How long the turn that asked for an erasure outlives it, so that its caller can read its result and its stream."""
FOREIGN = "foreign"
"""In place of a scope, for all that belongs to other cells."""

_MEMORY = frozenset(MemoryRecord.__args__)
_ROW_TYPES = (*SHAPES, "x", "y")
"""The first letters of the keys in a scope: its values, deletions and trims."""
_LAST = "\U0010ffff"


class Eraser:
    """Applies the erasures on one replica. The caller commits the archive, and announces `take_changed`."""

    def __init__(
        self, *, state: State, archive: Archive, residency: Residency, slots: HeldSlots, now: Callable[[], float]
    ) -> None:
        self._slots = slots
        self._state = state
        self._archive = archive
        self._residency = residency
        self._now = now
        self.hidden: set[EntryId] = set()
        """The covered entries that the document still holds."""
        self.dirty: dict[str, int] = {}
        """The scopes of which the disk may hold traces, each with a number that changes with every new trace. Traces
        of an unknown conversation count under ""."""
        self.news: dict[str, None] = {}
        """The scopes with an erasure that this process has not seen before. The reader empties it."""
        self.task_erased: Event[[str]] = Event()
        self._numbers = count()
        self._swept: dict[str, int] = {}
        """The numbers in `dirty` when the last sweep began."""
        self._sweep: Iterator[None] | None = None
        self._farewells: dict[str, tuple[str, float]] = {}
        """Each turn that has asked for an erasure -> its scope, and until when it is spared."""
        self._changed: dict[str, None] = {}

    def recover(self) -> None:
        """Resume after a start. Which erasures were under way is not stored, so all are checked again."""
        head = self._archive.head
        self._slots.follow(self._state.layout)
        if self._slots.foreign and not head.purged:
            self._drop_foreign()
        if head.has_erasures and not head.purged:
            self.mark_dirty("")
            prefix = memory_key(ERASE_PREFIX)
            for row in self._archive.rows_between(prefix, prefix + _LAST):
                self.mark_dirty(row.key.removeprefix(prefix))
        for erasures in self._state.erasures.values():
            for erasure in sorted(erasures, key=lambda one: (one.stamp, one.author)):
                self.learn(erasure)
        if head.has_erasures:
            self._hide_memory(bool)
            for task in self._state.known_tasks():
                if self.dirty or has_stub(self._state.entries_of_task(task).values()):
                    self.screen_task(task)
            for key in [key for key, effect in self._state.effects.items() if effect.intent is None]:
                self._screen_orphan(self._state.history_of_effect(key)[0])
        self._changed.clear()

    def take_changed(self) -> list[str]:
        """Return and clear the entry keys that have changed."""
        changed = list(self._changed)
        self._changed.clear()
        return changed

    # What arrives

    def follow_layout(self) -> None:
        """Call it when the state may have a later layout, and before that reaches the disk."""
        before = self._slots.foreign
        if self._slots.follow(self._state.layout) and self._slots.foreign - before:
            self._drop_foreign()

    def _drop_foreign(self) -> None:
        self._archive.head.has_erasures = True
        self.mark_dirty(FOREIGN)
        self._hide_memory(self._slots.is_foreign_key)

    def learn(self, entry: Erase) -> bool:
        """Archive an erasure, and hide its memory. Returns whether it is later than all known ones."""
        scope = scope_of(entry.conversation)
        is_repair = memory_key(entry.key) in self._archive.incomplete
        before = self._archive.erasure(scope)
        self._residency.memory.extend(entry.key, [entry])
        after = self._archive.erasure(scope)
        if after is None or (before is not None and _reach(before) == _reach(after)):
            return False
        self.mark_dirty(scope)
        listed = place("m", CONVERSATION_INDEX, entry.conversation)
        self._hide_memory(lambda key: key.startswith(scope, 2) or key == listed)  # `scope_of_key`, without its digests
        is_later = not is_repair and (before is None or after.until > before.until)
        if is_later:
            self.news[scope] = None
        return is_later

    def screen(self, records: Iterable[Record]) -> None:
        """These entries were just added to the state."""
        tasks: dict[str, None] = {}
        for record in sorted(records, key=lambda one: type(one) is not Erase):
            if type(record) is Erase:
                if self.learn(record) and self._state.knows(record.task):
                    self._farewells[record.task] = (scope_of(record.conversation), self._now() + FAREWELL_S)
            elif task := self._state.task_of(record):
                tasks[task] = None
            elif type(record) in _MEMORY and self._residency.memory.is_erased(record):
                self._hide_erased(self._state.beside(record))
            elif type(record) is Receipt or type(record) is Doubt:
                self._screen_orphan(record)
        for task in tasks:
            self.screen_task(task)

    def screen_task(self, task: str) -> bool:
        """Reduce a task to its stub if it is covered. Returns whether there was more of it."""
        if not self.covers(task):
            return False
        records = self._residency.records(task)
        present = self._state.entries_about(task)
        state, _ = fold_task(records)
        moved = self._slots.is_foreign_task(state)
        if not self._residency.erase(task, records, moved=moved) and not present:
            return False
        scope = scope_of(state.conversation) if state.conversation else ""
        self._hide(present, FOREIGN if moved else scope)
        self._changed[task] = None
        self.task_erased.emit(task)
        return True

    def covers(self, task: str) -> bool:
        """Whether a task is erased, or is about to be."""
        state = self._state.tasks.get(task)
        records = self._residency.records(task) if state is None else self._state.entries_of_task(task).values()
        if has_stub(records):
            return True
        state = state or fold_task(records)[0]
        if self._slots.is_foreign_task(state):
            return True
        conversation = state.conversation
        if conversation and any(one.stamp <= self._archive.head.erased_until(one.author) for one in records):
            erasure = self._archive.erasure(scope_of(conversation))
            if erasure is not None and covers_task(erasure, records):
                return not self._is_spared(task)
        if not (parent_id := parent_of(state)):
            return False
        parent = self._residency.task(parent_id)
        if is_moved(parent):
            return False
        return is_erased(parent) and conversation in ("", parent.conversation) and not self._is_spared(task)

    def _is_spared(self, task: str) -> bool:
        """The messages that a turn has taken share its result."""
        if not self._farewells:
            return False
        notes = map(read_note, self._residency.view_of(task).steps_of(task))
        takers = [taker for note, taker, _ in notes if note is Note.TAKEN]
        return not self._farewells.keys().isdisjoint([task, *takers])

    def _screen_orphan(self, record: Record) -> None:
        """The answer to a post names no task, and may come when its intent is erased."""
        task = self._residency.task_of_orphan(record.key)
        if task and self.covers(task):
            conversation = self._residency.task(task).conversation
            self._hide(self._state.beside(record), scope_of(conversation) if conversation else "")

    def _hide_memory(self, is_wanted: Callable[[str], bool]) -> None:
        self._hide_erased(self._state.memory_entries(is_wanted))

    def _hide_erased(self, entries: Mapping[EntryId, Record]) -> None:
        for entry_id, record in list(entries.items()):
            if self._residency.memory.is_erased(record):
                self._hide({entry_id: record}, scope_of_key(record.key))

    def _hide(self, entries: Mapping[EntryId, Record], scope: str) -> None:
        for entry_id, record in list(entries.items()):
            self._state.remove(entry_id)
            self._changed[record.key] = None
            if entry_id[0] != NO_CLIENT:
                self.hidden.add(entry_id)
        self.mark_dirty(scope)

    # What was here before

    def mark_dirty(self, scope: str) -> None:
        """Have a scope swept, and the disk purged."""
        if scope != FOREIGN and slot_of_scope(scope) in self._slots.foreign:
            scope = FOREIGN
        self.dirty[scope] = next(self._numbers)
        self._archive.mark_purged(False)
        if (erasure := self._archive.erasure(scope)) is not None:
            self._archive.erasing[scope] = erasure

    def sweep(self) -> None:
        """Do a bounded part of the sweep. It is repeated until it finds nothing."""
        for task, (scope, until) in list(self._farewells.items()):
            if self._now() >= until:
                del self._farewells[task]
                self.mark_dirty(scope)
        if self._sweep is None and self._swept != self.dirty:
            self._sweep = self._sweep_dirty()
        if self._sweep is not None and len(list(islice(self._sweep, SWEEP_ROWS))) < SWEEP_ROWS:
            self._sweep = None

    def _sweep_dirty(self) -> Iterator[None]:
        due = {scope: number for scope, number in self.dirty.items() if self._swept.get(scope) != number}
        resident = yield from resident_links(self._state)
        for scope, number in due.items():
            if scope == FOREIGN:
                yield from self._sweep_foreign()
            elif (erasure := self._archive.erasing.get(scope)) is not None:
                for task in family(self._archive, resident, erasure.conversation):
                    if self.screen_task(task):
                        self.mark_dirty(scope)
                    yield
                yield from self._sweep_memory(scope, erasure.conversation)
            self._swept[scope] = number

    def _sweep_foreign(self) -> Iterator[None]:
        for task in self._state.known_tasks():
            self.screen_task(task)
            yield
        for row in self._archive.rows_between("", _LAST):
            if is_task_key(row.key) and row.state != MOVED:
                self.screen_task(subject(row.key))
            elif not is_task_key(row.key) and self._slots.is_foreign_key(subject(row.key)):
                self._residency.memory.refilter(row.key)
            yield

    def _sweep_memory(self, scope: str, conversation: str) -> Iterator[None]:
        self._residency.memory.refilter(memory_key(place("m", CONVERSATION_INDEX, conversation)))
        for letter in _ROW_TYPES:
            prefix = memory_key(f"{letter}:{scope}")
            for row in self._archive.rows_between(prefix, prefix + _LAST):
                self._residency.memory.refilter(row.key)
                self._changed[subject(row.key)] = None
                yield
            yield

    def swept(self) -> dict[str, int]:
        """The part of `dirty` of which the state and the archive hold nothing that is covered."""
        spared = {scope for scope, _ in self._farewells.values()}
        return {
            scope: number
            for scope, number in self._swept.items()
            if self.dirty[scope] == number and scope not in spared
        }

    def mark_purged(self, scope: str) -> None:
        """The disk holds no trace of a swept scope."""
        del self.dirty[scope]
        del self._swept[scope]
        self._archive.erasing.pop(scope, None)
        self._archive.mark_purged(not self.dirty)


def _reach(erasure: Erase) -> tuple[object, ...]:
    """All that calls for another purge when it changes."""
    return erasure.until, erasure.position, erasure.acted, erasure.submitted, erasure.confirmed
