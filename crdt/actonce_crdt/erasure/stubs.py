"""What is left of an erased task: enough to refuse its key, to expire it, and to find its descendants."""

from collections.abc import Collection, Iterable
from typing import Final

from msgspec.structs import replace

from actonce_crdt.entries import Done, Record, Task
from actonce_crdt.state import fold_task
from actonce_crdt.task import TaskState
from actonce_crdt.values import pack_value

ERASED: Final = "erased"
"""The `Done.how` of a stub."""
MOVED: Final = "moved"
"""The same for a task that lives on in another cell. This is not its outcome."""

_NO_PAYLOAD: Final = pack_value(None)
_ERRORS: Final = {ERASED: pack_value("its conversation was erased"), MOVED: pack_value("it has moved to another cell")}


def stub(task: str, records: Collection[Record], *, moved: bool = False) -> list[Record]:
    """The entries that replace these. Making stubs of parts first changes nothing, so all replicas get the same."""
    state, _ = fold_task(replace(one, payload=_NO_PAYLOAD) if type(one) is Task else one for one in records)
    stamp, author = max((record.stamp, record.author) for record in records)
    how = MOVED if moved or any(type(one) is Done and one.how == MOVED for one in records) else ERASED
    done = Done(key=task, stamp=stamp, author=author, epoch=0, ok=False, result=_ERRORS[how], how=how)
    return [record for record in (state.task, state.turn, state.origin, done) if record is not None]


def has_stub(records: Iterable[Record]) -> bool:
    """Whether some replica has erased the task with these entries."""
    return any(type(record) is Done and record.how in _ERRORS for record in records)


def is_erased(state: TaskState) -> bool:
    """Whether this is the state of a stub."""
    return state.done is not None and state.done.how in _ERRORS


def is_moved(state: TaskState) -> bool:
    """Whether this is the stub of a task that has moved."""
    return state.done is not None and state.done.how == MOVED
