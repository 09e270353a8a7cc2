"""The task and floor indexes. A task submitted below a floor and not kept by it is *late*: see `horizon`.

The view gives a late task a synthetic failure that no entry records. The set of late tasks is itself a function of the
set of entries.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import reduce
from types import MappingProxyType

from msgspec.structs import replace

from . import task
from .entries import Done, Record, Reopen, Task, TaskRecord, encode
from .horizon import state as horizon
from .horizon.entries import Floor, FloorPage
from .indexes import EntryId, Index
from .task import TaskState

_NO_STATE = TaskState()
_NOTHING: Mapping[EntryId, Record] = {}


class TaskIndex(Index[TaskState]):
    """The task index. It also tracks which tasks are late under the current floors."""

    __slots__ = ("_below", "_flipped", "_late", "_pending", "_unfinished", "floors", "late", "unfinished", "watcher")

    def __init__(self) -> None:
        super().__init__(task.lift, task.join, task.records, task.absorb)
        self.floors: tuple[Floor, ...] = ()
        """Those that count, sorted by keeper."""
        self._late: dict[str, Task] = {}
        self.late: Mapping[str, Task] = MappingProxyType(self._late)
        """Task id -> what was asked for below a floor, and has no other outcome: a live, read-only view."""
        self._unfinished: dict[str, horizon.Unfinished] = {}
        self.unfinished: Mapping[str, horizon.Unfinished] = MappingProxyType(self._unfinished)
        """The submitted tasks without an outcome, so without the late ones: a live, read-only view."""
        self._below: dict[str, None] = {}  # at least the tasks whose first `Task` entry is late and does not count
        self._flipped: dict[str, None] = {}  # tasks that became late, or are not any more, because of a floor
        self.watcher: Callable[[str], None] | None = None
        self._pending: dict[str, None] | None = None  # during a batch, the tasks whose state has changed

    def add(self, entry_id: EntryId, record: Record) -> None:
        key = record.key
        self.entries.setdefault(key, {})[entry_id] = record
        if self.floors and (key in self._late or self._may_be_late(record)):
            self.fold(key)
            return
        known = self._states.get(key, _NO_STATE)
        after = self._absorb(known, record)
        if after is not known:
            self.put(key, after)

    def put(self, key: str, after: TaskState | None) -> None:
        if after is None:
            self._states.pop(key, None)
        else:
            self._states[key] = after
        if self._pending is None:
            self._track(key, after)
        else:
            self._pending[key] = None

    def __enter__(self) -> None:
        """Begin a batch: see `State.batch`."""
        self._pending = {}

    def __exit__(self, *error: object) -> None:
        self._track_pending()
        self._pending = None

    def _track_pending(self) -> None:
        if self._pending:
            for key in self._pending:
                self._track(key, self._states.get(key))
            self._pending.clear()

    def _track(self, key: str, after: TaskState | None) -> None:
        """Tell the watcher of a task's new state, and update `unfinished`."""
        if self.watcher is not None:
            self.watcher(key)
        if after is None or after.task is None or after.done is not None:
            self._unfinished.pop(key, None)
            return
        stamp = after.task.stamp
        asked = stamp if after.reopen is None else max(stamp, after.reopen.stamp)
        known = self._unfinished.get(key)
        if known is None or known.stamp != stamp or known.asked != asked:
            self._unfinished[key] = horizon.Unfinished(task=key, stamp=stamp, asked=asked)

    def _may_be_late(self, record: Record) -> bool:
        """Whether adding this entry to a task that is not late needs a full fold instead of a join.

        It does if the entry may be late, may revive the task, or may finish a task that has a late entry.
        """
        key = record.key
        known = self._states.get(key)
        if key in self._below:
            return type(record) in (Task, Done, Reopen)
        if type(record) is Task:
            at = known.reopen.stamp if known is not None and known.reopen is not None else 0
            is_over = known is not None and known.done is not None
            return not is_over and not horizon.passes(key, record.stamp, at, self.floors)
        if type(record) is Done:
            return known is not None and known.reopen is not None  # which may void it
        return type(record) is Reopen

    def fold(self, key: str) -> None:
        """Join the entries of a task anew. Of one without an outcome, what is late does not count."""
        self._late.pop(key, None)
        self._below.pop(key, None)
        entries: list[TaskRecord] = list(self.entries.get(key, _NOTHING).values())  # type: ignore[arg-type]
        joined = reduce(task.absorb, entries, _NO_STATE)
        if self.floors and joined.task is not None and joined.done is None:
            at = joined.reopen.stamp if joined.reopen is not None else 0
            asked = [one for one in entries if isinstance(one, Task)]
            late = [one for one in asked if not horizon.passes(key, one.stamp, at, self.floors)]
            if late:
                self._below[key] = None
                joined = self._without(key, entries, late)
        self.put(key, joined if joined != _NO_STATE else None)

    def _without(self, key: str, entries: Sequence[TaskRecord], late: list[Task]) -> TaskState:
        joined = reduce(task.absorb, (one for one in entries if one not in late), _NO_STATE)
        if joined.task is None:
            first = self._late[key] = min(late, key=lambda one: (one.stamp, one.author, encode(one)))
            joined = replace(joined, task=first, done=horizon.outcome_of_late(first))
        return joined

    def joined(self, key: str) -> list[Record]:
        """For a late task, include its `Task` entries and omit the synthetic outcome."""
        if key not in self._late:
            return super().joined(key)
        late = [one for one in self.entries[key].values() if isinstance(one, Task)]
        return [*task.records(replace(self._states[key], task=None, done=None)), *late]

    def set_floors(self, floors: tuple[Floor, ...]) -> None:
        """Install new floors, and fold the tasks that they reject or that earlier floors rejected.

        Only a task's first `Task` entry is checked. While that one passes, later ones do not affect the state.
        """
        if floors == self.floors:
            return
        self.floors = floors
        self._track_pending()
        for key in dict.fromkeys([*self._below, *horizon.not_passing(self._unfinished.values(), floors)]):
            before = self._states.get(key)
            late = self._late.get(key)
            self.fold(key)
            if self._states.get(key) != before or self._late.get(key) != late:
                self._flipped[key] = None

    def take_flipped(self) -> list[str]:
        """Return and clear the tasks whose lateness changed because a floor was added or removed."""
        if not self._flipped:
            return []
        flipped = list(self._flipped)
        self._flipped = {}
        return flipped


class FloorIndex(Index[tuple[Floor | FloorPage, ...]]):
    """The floor index, which passes the current floors to the task index. Floors are few, so it always refolds."""

    __slots__ = ("_tasks",)

    def __init__(self, tasks: TaskIndex) -> None:
        super().__init__(lambda floor: (floor,), lambda a, b: horizon.counting((*a, *b)), lambda floors: floors)
        self._tasks = tasks

    def add(self, entry_id: EntryId, record: Record) -> None:
        self.entries.setdefault(record.key, {})[entry_id] = record
        self.fold(record.key)

    def fold(self, key: str) -> None:
        floors = [one for one in self.entries.get(key, _NOTHING).values() if isinstance(one, Floor | FloorPage)]
        self.put(key, horizon.counting(floors) if floors else None)

    def put(self, key: str, after: tuple[Floor | FloorPage, ...] | None) -> None:
        before = horizon.without_orphans(self._states.get(key, ()))
        super().put(key, after)
        if key == horizon.FLOOR_KEY and horizon.without_orphans(after or ()) != before:
            self._tasks.set_floors(horizon.whole(after or ()))
