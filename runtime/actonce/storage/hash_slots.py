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
        self.draining = frozenset[int]()
        """The served slots whose tasks do not start, because a freeze is near. See `features/cells/stopping.py`."""
        self.foreign = frozenset[int]()
        """The slots whose data must go."""
        self.is_copying = False
        """Whether this mesh is a side of a split before the switch. Nothing expires then, so copies can be joined."""
        self._stopped = frozenset[int]()
        self._is_configured = bool(cell)
        self._version = (0, 0)

    @property
    def is_home(self) -> bool:
        return self.cell in ("", HOME)

    def follow(self, entry: CellLayout | None) -> bool:
        """Apply the stored layout. Returns whether it is new."""
        if entry is None or self._version >= (entry.epoch, entry.revision):
            return False
        self._version = (entry.epoch, entry.revision)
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
        if not self._is_configured and move is None and self.owned == ALL_SLOTS:  # no slot has ever moved
            self.cell, self.layout = "", None
        return True

    def withhold(self, is_withheld: bool) -> None:
        """Serve nothing until it is known what this mesh owns, or end that."""
        self.served = frozenset() if is_withheld else self.owned - self._stopped

    def serves(self, conversation: str) -> bool:
        return not self.cell or slot_of(conversation) in self.served

    def stops(self, state: TaskState) -> bool:
        """Whether a task must not start here, because its slot is draining or frozen, or has moved."""
        if not self._stopped and not self.draining:
            return False
        slot = slot_of_task(state)
        return slot in self._stopped or slot in self.draining

    def is_foreign_task(self, state: TaskState) -> bool:
        return bool(self.foreign) and slot_of_task(state) in self.foreign

    def is_foreign_key(self, key: str) -> bool:
        """Whether this key in memory belongs to another cell's conversation."""
        return bool(self.foreign) and slot_of_scope(scope_of_key(key)) in self.foreign
