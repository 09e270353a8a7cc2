"""Moves entries between the state in RAM and the archive, so that the state is the join of document and archive.

A task is *resident* while the document holds any of its entries, or while it is unfinished and not dormant (see
`dormant.py`). The state then holds all of the task, including entries that only the archive still has; those get ids of
`NO_CLIENT`. So no part of the engine ever sees a submission without the outcome that was archived before it. Every
other task is read from its row.

Memory has no residency: entries that leave the document are joined into their row, and readers join the two.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from itertools import count

from actonce.core.archive import ArchiveRow, OpenOrder, OpenTask
from actonce.core.errors import ArchiveDamaged
from actonce.storage.archive import Archive
from actonce.storage.archive_rows import (
    DONE,
    NO_CLIENT,
    OPEN,
    Contents,
    FoldedTask,
    is_incomplete,
    is_task_key,
    make_row,
    memory_key,
    read_contents,
    subject,
    task_key,
)
from actonce.storage.archived_memory import ArchivedMemory
from actonce.storage.hash_slots import HeldSlots
from actonce.storage.open_tasks import is_delayed
from actonce.storage.resident_rows import ResidentRows
from actonce.storage.retention import Retention
from actonce_crdt import (
    Done,
    Doubt,
    EntryId,
    Floor,
    MemoryRecord,
    Receipt,
    Record,
    State,
    Task,
    TaskState,
    fold_task,
    is_settled,
)
from actonce_crdt.erasure.stubs import stub
from actonce_crdt.history.proposals import spent_parts
from actonce_crdt.horizon.state import passes

_MEMORY = MemoryRecord.__args__
NO_STATE = TaskState()
LONG_ROW_BYTES = 256 * 1024
"""The view of such a row is kept for the next reader. A burst of calls to its task would decode it for each of them."""
_NO_IDS: Mapping[Record, EntryId] = {}


class Residency:
    """Loads, evicts and merges archive rows for one state."""

    def __init__(
        self, *, state: State, archive: Archive, retention: Retention, wall: Callable[[], float], slots: HeldSlots
    ) -> None:
        self._state = state
        self._archive = archive
        self._retention = retention
        self.memory = ArchivedMemory(archive, wall, slots)
        self.rows = ResidentRows()
        """The rows of those resident tasks that have one."""
        self._archived_ids: dict[str, dict[Record, EntryId]] = {}
        """The ids of those rows' entries in the state, which cannot tell the task of a receipt without an intent."""
        self._ids = count()
        self._long_view: tuple[bytes, State] | None = None
        """The checksum and the view of the long row that was read last."""
        self._resubmitted: dict[str, None] = {}
        self._floors: tuple[Floor, ...] = ()
        self.has_dormant = False
        """False if no task was dormant since the start."""
        self.loaded: list[str] = []
        """The tasks that were dormant until now. The ledger announces and removes them."""
        self.idle: dict[str, None] = {}
        """Resident tasks that may have an `idle_entry`. Whoever has looked at one removes it."""

    # Reading

    def task(self, task: str, *, intact: bool = False) -> TaskState:
        """The state of a task, resident or archived. Empty if it is unknown.

        Raises:
            ArchiveDamaged: with `intact`, entries may be missing.
        """
        known = self._state.tasks.get(task)
        row = self.rows.get(task)
        if known is None and row is None and not self._archive.is_empty:
            row = self._archive.get(task_key(task))
            if row is not None and len(row.data) >= LONG_ROW_BYTES:
                known = self._view_of_row(row).tasks.get(task)
            elif row is not None and (records := read_contents(row.data).records):
                known = fold_task(records)[0]
        if intact and row is not None and is_incomplete(row):
            raise ArchiveDamaged(f"the archived task {task!r} is damaged and is being fetched from a peer: try again")
        return NO_STATE if known is None else known

    def view_of(self, task: str) -> State:
        """A state that holds everything known about the task: the live one, or a copy made from its row."""
        row = None if self._state.knows(task) else self._archive.get(task_key(task))
        return self._view_of_row(row) if row is not None else self._state

    def _view_of_row(self, row: ArchiveRow) -> State:
        if len(row.data) < LONG_ROW_BYTES:
            return read_contents(row.data).view()
        kept = self._long_view
        if kept is None or kept[0] != row.checksum:
            kept = self._long_view = (row.checksum, read_contents(row.data).view())
        return kept[1]

    def view_of_effect(self, key: str, *, intact: bool = False) -> State:
        """The same for the task of an effect.

        Raises:
            ArchiveDamaged: with `intact`, the effect may be in a damaged row.
        """
        if key not in self._state.effects:
            for task in _possible_tasks(key):
                if intact:
                    self.task(task, intact=True)
                view = self.view_of(task)
                if key in view.effects:
                    return view
        return self._state

    def is_incomplete(self, task: str) -> bool:
        """Whether the row of a resident task was damaged and no peer has repaired it yet."""
        row = self.rows.get(task)
        return row is not None and is_incomplete(row)

    def is_finished(self, task: str) -> bool:
        """Whether a resident task has its submission, a recorded outcome, and no unresolved effect."""
        state = self._state
        known = state.tasks.get(task)
        if known is None or known.task is None or known.done is None or task in state.late:
            return False
        return all(is_settled(state.effects[key]) for key in state.effects_of(task))

    def is_suspended(self, task: str) -> bool:
        """Whether an open task was unloaded during a wait. Its entries then move to an open row."""
        known = self._state.tasks.get(task)
        return known is not None and known.task is not None and known.done is None and known.suspended is not None

    def is_committed(self, task: str) -> bool:
        """Whether the disk holds the task's row as it is."""
        return self._archive.is_committed(task_key(task))

    def idle_entry(self, task: str) -> OpenTask | None:
        """The index entry of a resident task, if the state holds nothing of it that its committed row does not."""
        row = self.rows.get(task)
        if row is None or row.state != OPEN or not self.is_committed(task):
            return None
        if _any_in_document(self._state.entries_about(task)):
            return None
        entry = row.open_task
        return entry if entry is not None and passes(task, entry.stamp, entry.asked, self._state.floors) else None

    # Loading

    def recover(self) -> None:
        """Load the rows of the tasks in the recovered document, and of the others that cannot be dormant."""
        kinds = [kind for kind, label in self._archive.head.rows if label == OPEN]
        for task in () if self._archive.is_empty else self._state.known_tasks():
            self._load(task)
        self.has_dormant = bool(kinds)
        for kind in kinds:
            self._load_awake(kind)
        self.drop_superseded()

    def _load_awake(self, kind: str) -> None:
        for entry in self._archive.open_tasks(OpenOrder.DUE, (kind,)):
            if entry.kind != kind or entry.due_ms:
                return
            self.load_listed(entry.task)

    def load(self, task: str) -> bool:
        """Make a task resident if it is dormant. Returns whether it was."""
        row = None if self._state.knows(task) else self._archive.get(task_key(task))
        if row is None or row.state != OPEN:
            return False
        self._add_archived(row, read_contents(row.data))
        self.loaded.append(task)
        return True

    def load_listed(self, task: str) -> bool:
        """As `load`, for a task that the index of open rows lists."""
        self._archive.check_open(task_key(task))
        return self.load(task)

    def prepare(self, record: Record) -> None:
        """Make the task of a new entry resident. Call this before adding the entry to the state."""
        if self._archive.is_empty:
            return
        task = self._state.task_of(record)
        if task:
            if not self._state.knows(task):
                self._load(task)
            if type(record) is Task and task in self.rows:
                self._resubmitted[task] = None
        elif isinstance(record, Receipt | Doubt):
            effect = self.view_of_effect(record.key).effects.get(record.key)
            if effect is not None and effect.intent is not None:
                self._load(effect.intent.task)

    def _load(self, task: str) -> None:
        row = self._archive.get(task_key(task))
        if row is not None:
            self._add_archived(row, read_contents(row.data))
            if row.state == OPEN:
                self.loaded.append(task)

    def _adopt(self, row: ArchiveRow, contents: Contents) -> list[Record]:
        """Add the entries of a row to the state. Returns those that were new to it."""
        known = set(self._state.entries_about(subject(row.key)).values())
        self._add_archived(row, contents)
        return [record for record in contents.records if record not in known]

    def _add_archived(self, row: ArchiveRow, contents: Contents, present: Container[Record] = ()) -> None:
        task = subject(row.key)
        self.rows[task] = self._archive.described(row)
        if row.state == OPEN:
            self.idle[task] = None
        ids = self._archived_ids.setdefault(task, {})
        spent = contents.spent
        for record in spent & ids.keys():
            self._state.remove(ids.pop(record))
        for record in contents.records:
            if record not in ids and record not in spent:
                entry_id = ids[record] = (NO_CLIENT, next(self._ids))
                if record in present:
                    self._state.add_copy(entry_id, record)
                else:
                    self._state.add(entry_id, record)

    def drop_superseded(self) -> list[str]:
        """Delete the rows of tasks that were submitted again after they had expired. Returns those tasks.

        Every replica expires rows in its own time. One that still has the row must not join it with the new
        submission, or it would take the task for finished while the others wait for it to run.
        """
        floors = self._state.floors
        tasks = list(self._resubmitted if floors == self._floors else self.rows)
        self._floors = floors
        if not tasks and not self._resubmitted:
            return []
        self._resubmitted.clear()
        superseded = [task for task in tasks if task in self.rows and self._is_superseded(task)]
        for task in superseded:
            self._forget_row(task)
        return superseded

    def _is_superseded(self, task: str) -> bool:
        row = self.rows[task]
        if row.state == OPEN:
            return False
        present = self._state.entries_about(task)
        archived = {record for entry_id, record in present.items() if entry_id[0] == NO_CLIENT}
        gossiped = [record for entry_id, record in present.items() if entry_id[0] != NO_CLIENT]
        if not archived or not archived.isdisjoint(gossiped) or not any(isinstance(one, Task) for one in gossiped):
            return False
        return self._retention.has_expired(task, read_contents(row.data), self._retention.horizon)

    def _forget_row(self, task: str) -> None:
        self._archive.delete(self.rows.pop(task))
        self._remove_archived(task)

    def _remove_archived(self, task: str) -> None:
        for entry_id in self._archived_ids.pop(task, {}).values():
            self._state.remove(entry_id)

    def only_archived(self, task: str) -> list[Record]:
        """The entries of a resident task that the document does not hold."""
        present = self._state.entries_about(task)
        gossiped = {record for entry_id, record in present.items() if entry_id[0] != NO_CLIENT}
        return [record for record in present.values() if record not in gossiped]

    # Evicting

    def evict(self, removed: Mapping[EntryId, Record], unflushed: Iterable[EntryId]) -> list[Record]:
        """Take entries that have left the document out of the state, and archive what would be lost with them.

        Returns those whose removal is news. It is none for a finished task that stays resident, and has lost nothing.

        Args:
            unflushed: our own entries that are not on their way to the disk yet. They are not archived, since an
                outcome must not reach the disk before its memory writes.
        """
        tasks: dict[str, dict[EntryId, Record]] = {}
        places: dict[str, list[Record]] = {}
        orphans: dict[str, list[Record]] = {}
        others: list[EntryId] = []
        for entry_id, record in removed.items():
            if task := self._state.task_of(record):
                tasks.setdefault(task, {})[entry_id] = record
                continue
            others.append(entry_id)
            if isinstance(record, _MEMORY):
                places.setdefault(record.key, []).append(record)
            elif isinstance(record, Receipt | Doubt) and not self._has_copy(record, removed):
                # Its intent has not arrived. If the guess is wrong, the change feed brings the right row.
                orphans.setdefault(task_key(record.key.rpartition("/")[0]), []).append(record)
        # Written before the state loses them, because handlers read the state first and the archive second.
        if places:
            with self._archive.expecting([memory_key(key) for key in places]):  # each item of a list is a new row
                for key, records in places.items():
                    self.memory.extend(key, records)
        for key, records in orphans.items():
            self._extend(key, records)
        for entry_id in others:
            self._state.remove(entry_id)
        held_back = frozenset(unflushed)
        news = [removed[entry_id] for entry_id in others]
        for task, gone in tasks.items():
            self._evict_task(task, gone, held_back)
            row = self.rows.get(task)
            copies = self._archived_ids.get(task, _NO_IDS) if row is not None and row.state != OPEN else _NO_IDS
            news += [record for record in gone.values() if record not in copies]
        return news

    def _has_copy(self, record: Record, removed: Mapping[EntryId, Record]) -> bool:
        return any(other == record and one not in removed for one, other in self._state.beside(record).items())

    def _extend(self, key: str, records: Iterable[Record]) -> ArchiveRow:
        """Join entries of our document into the row of a task."""
        self.load(subject(key))
        before = self._archive.get(key)
        contents = read_contents(before.data) if before is not None else Contents()
        row = self._write(key, contents.with_records(records), before)
        if self._state.knows(subject(key)):
            self._adopt(row, read_contents(row.data))
        return row

    def _write(
        self, key: str, contents: Contents, before: ArchiveRow | None, folded: FoldedTask | None = None
    ) -> ArchiveRow:
        contents = contents.without_spent_parts()
        row = make_row(key, contents, folded)
        if row != before:
            self.memory.correct(contents.records)
            self._archive.put(row, replaces=before, blobs=contents.blobs)
        return row

    def _evict_task(self, task: str, gone: Mapping[EntryId, Record], unflushed: frozenset[EntryId]) -> None:
        """A task's entries are in several logs. The first removal writes its row, and the last one unloads it."""
        state = self._state
        if self._is_copied_forward(task, gone, unflushed):
            for entry_id in gone:
                state.remove(entry_id)
            return
        if state.floors:
            gone = self._discard_expired_run(task, gone)
        lost = self._missing_in_row(task, gone.values())
        if not lost and _any_in_document(state.entries_of_task(task).keys() - gone.keys()):
            self._remove_gone(task, gone)
            return
        present = {**state.entries_about(task), **gone}
        rest = present.keys() - gone.keys()
        in_document = _any_in_document(rest)
        if lost:
            staying = {present[one] for one in rest - unflushed}
            lost = [record for record in lost if record not in staying]
        if lost and self._is_worth_archiving(task, lost):
            self._archive_task(task, present, unflushed, stays=in_document)
        row = self.rows.get(task)
        if in_document or (row is not None and row.state == OPEN):
            self._remove_gone(task, gone)
            if not in_document:
                self.idle[task] = None
        else:
            self._unload(task, present)

    def _remove_gone(self, task: str, gone: Mapping[EntryId, Record]) -> None:
        copies = self._archived_ids.get(task, _NO_IDS)
        for entry_id, record in gone.items():
            if record in copies:
                self._state.remove_copy(entry_id)
            else:
                self._state.remove(entry_id)

    def _missing_in_row(self, task: str, records: Iterable[Record]) -> list[Record]:
        """Those of a resident task's entries that its row lacks, and does not leave out as spent by a success."""
        copies = self._archived_ids.get(task, _NO_IDS)
        missing = [record for record in records if record not in copies]
        if missing and copies and self.rows[task].state == DONE:
            spent = spent_parts([*copies, *missing])
            return [record for record in missing if record not in spent]
        return missing

    def _discard_expired_run(self, task: str, gone: Mapping[EntryId, Record]) -> Mapping[EntryId, Record]:
        """Drop the last entries of a run that expired elsewhere, if its key was submitted again. Returns the rest.

        A replica that was away for long reads the removal and the new submission in one update.
        """
        horizon = self._retention.horizon
        records = self._state.entries_of_task(task).values()
        submitted = min([record.stamp for record in records if type(record) is Task and record.stamp > horizon] or [0])
        if not [record for record in records if type(record) is Done and record.stamp < submitted]:
            return gone
        present = self._state.entries_about(task)
        earlier = {one: record for one, record in present.items() if record.stamp < submitted}
        stays = any(one[0] != NO_CLIENT and one not in gone for one in earlier)
        if stays or not self._retention.has_expired(task, Contents.of(earlier.values()), horizon):
            return gone
        if task in self.rows and all(one in earlier for one in present if one[0] == NO_CLIENT):
            self._forget_row(task)
        for entry_id in earlier.keys() & gone.keys():
            self._state.remove(entry_id)
        return {one: record for one, record in gone.items() if one not in earlier}

    def _is_copied_forward(self, task: str, gone: Mapping[EntryId, Record], unflushed: frozenset[EntryId]) -> bool:
        """Whether a running task stays in the document, and loses nothing with these entries that it needs.

        This looks only at the entries that share a key with them. A long task's others would make each turn slow.
        """
        state = self._state
        known = state.tasks.get(task, NO_STATE)
        if known.done is not None or known.suspended is not None or task in state.ignored:
            return False
        own = state.entries_of_task(task)
        if Done in map(type, own.values()):  # it may be of an expired run
            return False
        neighbours = dict(own)
        for entry_id, record in gone.items():
            if entry_id not in neighbours:
                neighbours.update(state.beside(record))
        rest = neighbours.keys() - gone.keys()
        if all(client == NO_CLIENT for client, _ in rest):
            return False
        staying = {neighbours[one] for one in rest - unflushed}
        lost = [record for record in gone.values() if record not in staying]
        return not lost or not self._is_worth_archiving(task, lost)

    def _is_worth_archiving(self, task: str, lost: list[Record]) -> bool:
        """Of a finished or waiting task we keep the history too; of any other only what its state depends on."""
        if task in self._state.late:
            return False  # a late task is copied forward, unless the others have finished it and forgotten it
        if self.is_finished(task) or self.is_suspended(task) or is_delayed(self._state.tasks.get(task, NO_STATE)):
            return True
        return any(record in self._state.joined(record) for record in lost)

    def _archive_task(
        self, task: str, present: Mapping[EntryId, Record], unflushed: frozenset[EntryId], *, stays: bool
    ) -> None:
        state = self._state
        before = self.rows.get(task)
        records = {record for one, record in present.items() if one not in unflushed}
        folded = None
        if before is None and unflushed.isdisjoint(present) and self.is_finished(task):
            # The row gets exactly what the state has joined, and no floor changes the state of a finished task.
            folded = state.tasks[task], {key: state.effects[key] for key in state.effects_of(task)}
        contents = (read_contents(before.data) if before is not None else Contents()).with_stored(records)
        row = self._write(task_key(task), contents, before, folded)
        if stays or row.state == OPEN:
            self._add_archived(row, contents, present=records)
        else:
            self.rows[task] = row

    def make_dormant(self, task: str) -> None:
        """Take a task that has an `idle_entry` out of the state."""
        self.has_dormant = True
        self._unload(task, self._state.entries_about(task))

    def _unload(self, task: str, present: Mapping[EntryId, Record]) -> None:
        self.rows.pop(task, None)
        self._state.remove_keys(present.values())
        self._remove_archived(task)

    # Erasing

    def records(self, task: str) -> list[Record]:
        """All entries of a task, resident or archived."""
        if self._state.knows(task):
            return list(self._state.entries_about(task).values())
        row = self._archive.get(task_key(task))
        return read_contents(row.data).records if row is not None else []

    def task_of_orphan(self, effect: str) -> str:
        """The known task to which an effect without an intent most likely belongs, or ""."""
        return next((task for task in _possible_tasks(effect) if self.task(task) is not NO_STATE), "")

    def erase(self, task: str, records: list[Record], *, moved: bool) -> bool:
        """Replace a task by the stub of its `records`, which only the archive holds. Returns whether that changed."""
        self._long_view = None
        before = self._archive.get(task_key(task))
        self.memory.correct(records)
        row = self._write(task_key(task), Contents.of(stub(task, records, moved=moved)), before)
        self._unload(task, self._state.entries_about(task))
        return row != before

    # Rows of peers

    def merge(self, key: str, theirs: Contents, horizon: int) -> list[str]:
        """Join a peer's row with ours. Returns the entry keys that changed.

        Args:
            horizon: the peer's horizon. Our row may have expired there before we have read the floor that says so.
        """
        if not is_task_key(key):
            return [subject(key)] if self.memory.merge(key, theirs) else []
        task = subject(key)
        resident = self._state.knows(task)
        before = self.rows.get(task) if resident else self._archive.get(key)
        ours = read_contents(before.data) if before is not None else None
        if ours is not None and self._is_earlier_run(task, ours, theirs, horizon):
            ours = None
            if resident:
                self._forget_row(task)
                before = None
        elif ours is not None and self._is_earlier_run(task, theirs, ours, horizon):
            return []
        contents = theirs if ours is None else ours.join(theirs)
        row = self._write(key, contents, before)
        if row == before:
            return []
        if not (resident or row.state == OPEN):
            return [task]
        added = self._adopt(row, contents)
        self._resubmitted[task] = None
        present = self._state.entries_about(task)
        if row.state != OPEN and all(entry_id[0] == NO_CLIENT for entry_id in present):
            self._unload(task, present)
        return [task, *(record.key for record in added)]

    def _is_earlier_run(self, task: str, old: Contents, new: Contents, horizon: int) -> bool:
        """Whether `new` is the same key submitted again after `old` had expired."""
        horizon = max(horizon, self._retention.horizon)
        if not old.entries or not old.entries.keys().isdisjoint(new.entries):
            return False
        if not self._retention.has_expired(task, old, horizon):
            return False
        resubmitted = any(isinstance(record, Task) for record in new.records)
        return resubmitted and not self._retention.has_expired(task, new, horizon)

    def restore(self, key: str) -> None:
        """The archive has replaced a damaged row. If its task is resident, what we hold in RAM restores the row."""
        task = subject(key)
        loaded = self.rows.get(task) if is_task_key(key) else None
        if loaded is not None:
            self.rows[task] = self._write(key, read_contents(loaded.data), self._archive.get(key))
            self._archive.commit()


def _any_in_document(entry_ids: Iterable[EntryId]) -> bool:
    return bool({client for client, _ in entry_ids} - {NO_CLIENT})


def _possible_tasks(effect: str) -> Iterator[str]:
    """An effect's key is its task's id, a slash, and the key of the post. Both parts may hold slashes."""
    task = effect.rpartition("/")[0]
    while task:
        if "/" in task or ":" in task:  # as in every task id
            yield task
        task = task.rpartition("/")[0]
