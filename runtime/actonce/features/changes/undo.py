"""Takes back what a replay has written into an object, once an unrelated task is given that object.

A replay does not call the function of a finished step, so it repeats that step's recorded changes to its arguments.
That is right for an object of the task's own, and wrong for one that all tasks share. In a new process the two look
alike, since the replay adds either of them to a global dict:

    order = ORDERS[user] = Order()              # the task's own: it needs its recorded changes
    cache = CACHES.setdefault(shop, Cache())    # shared: the recorded changes put stale values into it

So both get their changes, and this module remembers how to reverse them. Only when an unrelated task is given the cache
do we know that it is shared, and then the writes are undone.

**Invariant: the writes to an object are undone all or not at all, and never under the run that has made them.**

Not promised: that the other task finds a clean object. One that the replayed run still uses, or in which somebody has
overwritten a replayed value, stays as it is. A warning is logged in either case.
"""

from __future__ import annotations

import logging
import weakref
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from actonce.model.run import Run

log = logging.getLogger("actonce.handlers")

OBJECTS_MAX = 256
"""How many objects are remembered, which keeps them alive. The oldest is forgotten first."""


class Write(NamedTuple):
    """A change that a replay has made."""

    place: object
    """Equal for two writes to the same attribute or item, of which the later overwrites the earlier."""
    is_intact: Callable[[], bool]
    """Whether the place still holds what was written."""
    undo: Callable[[], None]


class _WrittenObject(NamedTuple):
    """An object that a replay has written to."""

    value: object
    """The object itself. While we hold it, no other object can get its id."""
    writer: weakref.ref[Run]
    family: set[str]
    """The `_family_of` the writer, which is still needed when that run is gone."""
    writes: list[Write]
    """Oldest first."""


_written_by_id: dict[int, _WrittenObject] = {}
"""For the whole process, as global variables are, and oldest first. The threads of all handlers use it."""


def remember_write(value: object, run: Run, write: Write) -> None:
    """Remember a replay's write to this object, or to a part of it."""
    unwritten = _WrittenObject(value=value, writer=weakref.ref(run), family=_family_of(run), writes=[])
    _written_by_id.setdefault(id(value), unwritten).writes.append(write)
    for oldest in list(_written_by_id)[:-OBJECTS_MAX]:
        _written_by_id.pop(oldest, None)


def undo_writes(value: object, user: object) -> None:
    """Undo a replay's writes to an object, if its next user shows that it is shared.

    Args:
        user: the attempt that is given the object. Anything but a `Run` belongs to no task, and so shows nothing.
    """
    written = _written_by_id.get(id(value))
    if written is None or not isinstance(user, Run):
        return
    is_related = not written.family.isdisjoint(_family_of(user))
    if is_related:  # a task may well hand its own object to its child, or to the next turn
        return
    if _written_by_id.pop(id(value), None) is None:  # another thread was first
        return

    can_undo = _can_undo(written)
    if can_undo:
        for write in reversed(written.writes):
            write.undo()
    log.warning(
        "task %s is given a global %s that %s the old values which another task's replay put into it: "
        "create a shared object on import or inside a step, and pass a task's own data in a payload",
        user.task,
        type(value).__name__,
        "no longer has" if can_undo else "still has",
    )


def _can_undo(written: _WrittenObject) -> bool:
    """Whether the writer has finished with the object, and nobody has overwritten what it wrote."""
    writer = written.writer()
    # A worker process holds a copy of the run, which is never marked as begun. That worker has gone on to another task.
    has_ended = writer is None or writer.revoked or not writer.has_begun
    latest_by_place = {write.place: write for write in written.writes}
    with suppress(Exception):  # some values cannot be compared, such as arrays
        return has_ended and all(write.is_intact() for write in latest_by_place.values())
    return False


def _family_of(run: Run) -> set[str]:
    """Return the names that a task has in common with its parent, its children and the turns of its conversation."""
    return {run.task, run.parent, run.conversation} - {""}
