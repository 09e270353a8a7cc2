"""Compaction watermarks (`Floor`), which keep forgotten tasks from running again, and their join.

A replica that was offline may return with a task that all others have finished and forgotten. It must not run again,
yet keys cannot be kept for ever. So before anything is forgotten a *floor* is written: a stamp, and the few older tasks
that were still unfinished. Any other task submitted at or below the floor is *late*. It is shown as failed and starts
only after a `Reopen`, which counts as a new submission.

A floor is an ordinary entry. Each side of a long partition writes its own, and a task must pass all of them. A floor
*covers* those its keeper had read: the keeper kept only tasks that passed them, so whatever passes the new floor passes
them too and they can be dropped. The state is the set of floors that no other covers. These are the maximal elements of
a partial order, so the join is commutative, associative and idempotent.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from functools import lru_cache
from hashlib import blake2b
from typing import Final

from actonce_crdt.entries import Done, Task, encode
from actonce_crdt.fields import MARK_BYTES
from actonce_crdt.values import pack_value

from .entries import Floor

KEPT_MAX: Final = 8_192
"""Unfinished tasks that one floor can keep: 128 KiB of marks."""

FLOOR_KEY: Final = "floor"
_HASH_BYTES: Final = MARK_BYTES - 8


@dataclass(frozen=True, slots=True)
class Unfinished:
    """A task that may still start or continue, with the stamp of its `Task` entry and of its latest request."""

    task: str
    stamp: int
    asked: int


def covers(one: Floor, other: Floor) -> bool:
    """Whether `one` was made by somebody who had read `other`, and it is not the same floor."""
    if one.keeper == other.keeper:
        return one.number > other.number
    return any(keeper == other.keeper and number >= other.number for keeper, number in one.over)


def tips(floors: Iterable[Floor]) -> tuple[Floor, ...]:
    """Those that no other covers, sorted by keeper. Of two that should be one (a faulty keeper) the larger bytes."""
    found: dict[tuple[str, int], Floor] = {}
    for floor in dict.fromkeys(floors):  # mostly copies: each log that was shortened holds some
        name = (floor.keeper, floor.number)
        known = found.get(name)
        found[name] = floor if known is None or encode(floor) > encode(known) else known
    left = [one for one in found.values() if not any(covers(other, one) for other in found.values())]
    return tuple(sorted(left, key=lambda floor: (floor.keeper, floor.number)))


def passes(task: str, stamp: int, reopened: int, floors: tuple[Floor, ...]) -> bool:
    """Whether a `Task` entry with this stamp is above, or kept by, every one of these floors.

    `reopened` is the stamp of its `Reopen`, which counts as a new submission, or 0.
    """
    asked = max(stamp, reopened)
    return all(asked > floor.until or stamp in _marks(floor.kept).get(_hash(task), ()) for floor in floors)


def is_kept(task: str, floors: tuple[Floor, ...]) -> bool:
    """Whether any of these floors keeps the task, or one that shares its hash: then it is not forgotten either."""
    return any(_hash(task) in _marks(floor.kept) for floor in floors)


def outcome_of_late(task: Task) -> Done:
    """What the view shows for a late task: a failure, which a retry voids like any other."""
    why = pack_value("late: it was asked for so long ago that it may have been done, and forgotten, meanwhile")
    return Done(task.key, task.stamp, task.author, 0, False, why, "late")


def next_floor(
    stamp: int, author: str, keeper: str, until: int, unfinished: Iterable[Unfinished], floors: tuple[Floor, ...]
) -> Floor | None:
    """The next floor of `keeper` after reading `floors`, or None if it would not be above them.

    Args:
        until: the target stamp; it is lowered if more than `KEPT_MAX` older tasks are unfinished.
        unfinished: all unfinished tasks except late ones.
    """
    older = sorted((one for one in unfinished if one.asked <= until), key=lambda one: one.asked)
    if len(older) > KEPT_MAX:
        until = older[KEPT_MAX].asked - 1
    if until <= max((floor.until for floor in floors), default=0):
        return None
    over: dict[str, int] = {}
    for floor in floors:
        for name, number in (*floor.over, (floor.keeper, floor.number)):
            over[name] = max(number, over.get(name, 0))
    mine = over.pop(keeper, 0)
    kept = {_hash(one.task) + one.stamp.to_bytes(8, "big") for one in older if one.asked <= until}
    return Floor(FLOOR_KEY, stamp, author, keeper, mine + 1, until, tuple(sorted(over.items())), b"".join(sorted(kept)))


def _hash(task: str) -> bytes:
    return blake2b(task.encode(errors="surrogatepass"), digest_size=_HASH_BYTES).digest()


@lru_cache(maxsize=16)  # of the floors that count there are one or two; with thousands of marks each takes a megabyte
def _marks(kept: bytes) -> dict[bytes, tuple[int, ...]]:
    found: dict[bytes, tuple[int, ...]] = {}
    for start in range(0, len(kept), MARK_BYTES):
        name = kept[start : start + _HASH_BYTES]
        stamp = int.from_bytes(kept[start + _HASH_BYTES : start + MARK_BYTES], "big")
        found[name] = (*found.get(name, ()), stamp)
    return found
