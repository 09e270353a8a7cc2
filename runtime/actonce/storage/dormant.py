"""Finds *dormant* tasks: those that only wait, and that nothing but their archive row holds.

The index of open tasks lists committed rows. That is enough, because a task leaves RAM only once its row is committed.
`runtime/docs/internals/waits.md` has the design, and `tasks/claiming/dormancy.py` decides when tasks leave and return.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import takewhile

from actonce.core.archive import OpenOrder, OpenTask
from actonce.storage.archive import Archive
from actonce.storage.archive_rows import OPEN, subject, task_key
from actonce.storage.residency import Residency
from actonce_crdt import Floor, State, Unfinished
from actonce_crdt.horizon.state import passes

KEPT_MAX = 100_000
"""Open rows that a floor keeps. It stays below any further ones, since every mark takes 16 bytes of the document."""
MARKS_PER_STEP = 256
WHOLE_MAX = 10_000


class DormantTasks:
    """The dormant tasks of one replica."""

    def __init__(self, *, state: State, archive: Archive, residency: Residency) -> None:
        self._state = state
        self._archive = archive
        self._residency = residency
        self._whole: set[str] = set()
        """Some of the conversations that have no dormant turn."""
        self._checked_floors: tuple[Floor, ...] = ()
        self._check: Iterator[None] | None = None
        self.holds_floor = False
        """Whether the last `floor_limit` was lower than asked for."""

    # Reading

    def kinds(self) -> Counter[str]:
        """Their number by kind. Holds no zeros."""
        resident = self._residency.rows.groups
        groups = self._archive.head.rows.items()
        return +Counter({kind: count - resident[kind, OPEN] for (kind, label), count in groups if label == OPEN})

    def awaiting(self, what: str, kind: str | None = None) -> int:
        """The number with this `OpenTask.awaits`, of one kind or of all."""
        counts = Counter(self._archive.head.awaiting) - self._residency.rows.awaiting
        return sum(counts[one, what] for one in self.kinds() if kind in (None, one))

    def __len__(self) -> int:
        return self.kinds().total() if self._residency.has_dormant else 0

    def __contains__(self, task: str) -> bool:
        if not self._residency.has_dormant or self._state.knows(task):
            return False
        row = self._archive.get(task_key(task))
        return row is not None and row.state == OPEN

    def entries(self) -> Iterator[OpenTask]:
        """Oldest first. There may be millions."""
        listed = self._archive.open_tasks(OpenOrder.AGE, (0,)) if self._residency.has_dormant else ()
        return (one for one in listed if one.task in self)

    def turns(self, conversation: str) -> list[str]:
        """Those of a conversation, oldest first."""
        if not self._residency.has_dormant or not conversation or conversation in self._whole:
            return []
        listed = self._archive.open_tasks(OpenOrder.CONVERSATION, (conversation,))
        own = [one.task for one in takewhile(lambda one: one.conversation == conversation, listed)]
        for task in own:
            self._archive.check_open(task_key(task))
        return [task for task in own if task in self]

    def load_with_prefix(self, prefix: str) -> Iterator[None]:
        """Load the dormant tasks whose ids begin with this text. Yields after each row, dormant or not."""
        after_prefix = prefix[:-1] + chr(ord(prefix[-1]) + 1)
        for row in self._archive.rows_between(task_key(prefix), task_key(after_prefix)):
            if row.state == OPEN:
                self._residency.load(subject(row.key))
            yield

    def damaged_turns(self, conversation: str) -> list[str]:
        """The unfinished turns of a conversation whose rows wait for a repair, as far as `turns` has found them."""
        damaged = self._archive.head.damaged_open.values()
        return [one.task for one in damaged if conversation and one.conversation == conversation]

    def conversations(self, start: str) -> Iterator[str]:
        """The conversation of each dormant turn, in order, from `start` on."""
        listed = self._archive.open_tasks(OpenOrder.CONVERSATION, (start or "\0",))
        return (one.conversation for one in listed if one.task in self)

    # Conversations

    def load_conversation(self, conversation: str) -> None:
        """Make all its unfinished turns resident."""
        for task in self.turns(conversation):
            self._residency.load(task)
        if len(self._whole) >= WHOLE_MAX:
            self._whole.clear()
        self._whole.add(conversation)

    def complete_conversations(self, tasks: Iterable[str]) -> None:
        """Load the conversations of which these are unfinished turns, so that no queue lacks its head."""
        for task in tasks:
            state = self._state.tasks.get(task)
            if state is not None and state.turn is not None and state.done is None:
                self.load_conversation(state.turn.conversation)

    def unload(self, task: str) -> None:
        """Make a task dormant. The caller does the same with the other unfinished turns of its conversation."""
        self._whole.discard(self._state.tasks[task].conversation)
        self._residency.make_dormant(task)

    # Floors

    def load_late(self) -> None:
        """Do a bounded part of loading the tasks that the floors reject, so that they are reported as late."""
        if self._state.floors != self._checked_floors:
            self._checked_floors = self._state.floors
            self._check = self._check_marks(self._checked_floors) if self._residency.has_dormant else None
        if self._check is not None and next(self._check, self) is self:
            self._check = None

    def _check_marks(self, floors: tuple[Floor, ...]) -> Iterator[None]:
        until = max((floor.until for floor in floors), default=0)
        for number, one in enumerate(self._archive.open_tasks(OpenOrder.AGE, (0,)), 1):
            if one.asked > until:
                return
            if not passes(one.task, one.stamp, one.asked, floors):
                self._residency.load_listed(one.task)
            if number % MARKS_PER_STEP == 0:
                yield

    def floor_limit(self, until: int) -> int:
        """How far towards `until` a floor may rise. Not at all while it might keep a task that is late."""
        if not self._residency.has_dormant:
            return until
        if self._check is not None or self._state.floors != self._checked_floors:
            return 0
        asked = self._archive.asked_of_open(KEPT_MAX)
        limit = until if asked is None else min(until, asked - 1)
        self.holds_floor = limit < until
        return limit

    def unfinished(self, until: int) -> list[Unfinished]:
        """What a floor within `floor_limit` must keep of the dormant tasks."""
        if not self._residency.has_dormant and not self._archive.head.damaged_open:
            return []
        older = takewhile(lambda one: one.asked <= until, self._archive.open_tasks(OpenOrder.AGE, (0,)))
        kept = {one.task: one for one in older if one.task not in self._state.tasks}
        for one in self._archive.head.damaged_open.values():  # or it would be late on the peers that have it intact
            is_missing = one.task not in self._state.unfinished
            if is_missing and one.asked <= until and passes(one.task, one.stamp, one.asked, self._state.floors):
                kept[one.task] = one
        return [Unfinished(one.task, one.stamp, one.asked) for one in kept.values()]
