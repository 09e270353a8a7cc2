"""Takes back what a replay has written into an object, once an unrelated task is given that object.

`ORDERS[user] = Order()` and `CACHES.setdefault(shop, Cache())` look alike in a new process: the replay adds an object
to a global dict. It gets its recorded changes in both cases, and only its next user shows that the object is shared.
An object that is still in use, or has other values by then, stays as it is. Either outcome is logged.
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
    is_intact: Callable[[], bool]
    undo: Callable[[], None]


class _Written(NamedTuple):
    value: object
    run: weakref.ref[Run]
    family: set[str]
    writes: list[Write]


_written: dict[int, _Written] = {}


def note_write(value: object, run: Run, write: Write) -> None:
    """Remember a replay's write to this object, or to a part of it."""
    _written.setdefault(id(value), _Written(value, weakref.ref(run), _family_of(run), [])).writes.append(write)
    for oldest in list(_written)[:-OBJECTS_MAX]:
        _written.pop(oldest, None)


def undo_writes(value: object, user: object) -> None:
    """Undo all writes to an object or none, if the attempt that is given it has nothing to do with their task."""
    written = _written.get(id(value))
    if written is None or not isinstance(user, Run) or written.family & _family_of(user):
        return
    if _written.pop(id(value), None) is None:  # another thread was first
        return
    outcome = "still has"
    if _can_undo(written):
        outcome = "no longer has"
        for write in reversed(written.writes):
            write.undo()
    log.warning(
        "task %s is given a global %s that %s the old values which another task's replay put into it: "
        "create a shared object on import or inside a step, and pass a task's own data in a payload",
        user.task,
        type(value).__name__,
        outcome,
    )


def _can_undo(written: _Written) -> bool:
    run = written.run()
    has_ended = run is None or run.revoked or not run.has_begun  # the copy in a worker, which has gone on
    latest = {write.place: write for write in written.writes}
    with suppress(Exception):  # arrays cannot be compared
        return has_ended and all(write.is_intact() for write in latest.values())
    return False


def _family_of(run: Run) -> set[str]:
    """Return the names that a task has in common with its parent, its children and the turns of its conversation."""
    return {run.task, run.parent, run.conversation} - {""}
