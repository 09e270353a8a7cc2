"""Which hash slot stored data belongs to, and which slots this mesh serves and keeps."""

from __future__ import annotations

from base64 import urlsafe_b64decode

from msgspec import json

from actonce.core.cells import HOME, SLOTS, Layout, Phase, slot_of, slot_of_id
from actonce.storage.archive_rows import parent_of
from actonce.storage.scopes import scope_of_key
from actonce_crdt import CellLayout, TaskState

ALL_SLOTS = frozenset(range(SLOTS))


def slot_of_task(state: TaskState) -> int | None:
    """None for a task that never moves, or whose submission is unknown."""
    if conversation := state.conversation:
        return slot_of(conversation)
    return None if state.task is None else slot_of_id(parent_of(state) or state.task.key)


def slot_of_scope(scope: str) -> int | None:
    """That of the conversation with this scope; None for no scope."""
    return urlsafe_b64decode(scope[1:5])[0] if scope else None


class HeldSlots:
    """What the latest stored layout means for this mesh. A mesh without one serves all slots, unless it is a new cell.

    The engine changes it, and any thread may read.
    """

    def __init__(self, cell: str = "") -> None:
        self.cell = cell
        """The name of this cell; "" for a mesh that is none."""
        self.layout: Layout | None = None
        self.owned = ALL_SLOTS if self.is_home else frozenset[int]()
        self.served = self.owned
        """The owned slots that are not frozen."""
        self.foreign = frozenset[int]()
        """The slots whose data must go."""
        self.is_copying = False
        """Whether this mesh is a side of a split before the switch. Nothing expires then, so copies can be joined."""
        self._stopped = frozenset[int]()

    @property
    def is_home(self) -> bool:
        return self.cell in ("", HOME)

    def follow(self, entry: CellLayout | None) -> bool:
        """Apply the stored layout. Returns whether it is new."""
        if entry is None or (self.layout is not None and self.layout.version >= (entry.epoch, entry.revision)):
            return False
        layout = self.layout = json.decode(entry.layout, type=Layout)
        move = layout.move
        self.cell = entry.cell
        self.owned = layout.slots_of(self.cell)
        moving = frozen = frozenset[int]()
        if move is not None and move.phase is not Phase.SWITCHED and self.cell in (move.source, move.target):
            moving = move.slots
            frozen = moving & self.owned if move.phase is Phase.FROZEN else frozen
        self.is_copying = bool(moving)
        self.served = self.owned - frozen
        self.foreign = ALL_SLOTS - self.owned - moving
        self._stopped = self.foreign | frozen
        return True

    def serves(self, conversation: str) -> bool:
        return not self.cell or slot_of(conversation) in self.served

    def stops(self, state: TaskState) -> bool:
        """Whether a task must not go on here, because its slot is frozen or has moved."""
        return bool(self._stopped) and slot_of_task(state) in self._stopped

    def is_foreign_task(self, state: TaskState) -> bool:
        return bool(self.foreign) and slot_of_task(state) in self.foreign

    def is_foreign_key(self, key: str) -> bool:
        """Whether this key in memory belongs to another cell's conversation."""
        return bool(self.foreign) and slot_of_scope(scope_of_key(key)) in self.foreign
