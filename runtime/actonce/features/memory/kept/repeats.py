"""Tells which pending writes of a retry only repeat those that a failure has kept. Pure.

A write is a *repeat* if a kept one has the same *target*: the same counter, place or text, or the same position among
the items that are appended to a list. Its value does not matter, since it may hold the time, and the kept one stands.
Only what goes beyond the kept write remains, such as the rest of a larger addition.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Sequence

from actonce.features.memory.kept.notes import appending
from actonce.model.writes import Count, Put, Revision, Wipe, Write, only_adds
from actonce_crdt import same_value


def _with_targets(writes: Iterable[Write]) -> Iterator[tuple[Hashable, Write]]:
    numbers = Counter[Hashable]()
    for write in writes:
        if isinstance(write, Put):
            kind: Hashable = (write.name, write.shape, write.member)
        elif isinstance(write, Wipe):
            kind = (write.name, "trim" if write.upto else "clear")
        else:
            kind = (write.name, type(write).__name__)
        numbers[kind] += 1
        yield (kind, numbers[kind]), write


def repeats_all(pending: Iterable[Write], kept: Sequence[Write], *, needs_equal_values: bool = False) -> bool:
    """Whether each of these kept writes has its repeat among the pending ones."""
    by_target = dict(_with_targets(pending))
    for target, earlier in _with_targets(kept):
        write = by_target.get(target)
        if isinstance(write, Count) and isinstance(earlier, Count):
            is_repeated = write.plus >= earlier.plus and write.minus >= earlier.minus
        elif isinstance(write, Revision) and isinstance(earlier, Revision):
            as_kept = _as_kept(write, earlier)
            is_repeated = write.text == as_kept or not as_kept.startswith(write.text)  # else more is to be appended
        elif needs_equal_values and isinstance(write, Put) and isinstance(earlier, Put) and not only_adds(write):
            is_repeated = same_value(write.value, earlier.value)
        else:
            is_repeated = write is not None or _may_be_missing(earlier)
        if not is_repeated:
            return False
    return True


def _may_be_missing(kept: Write) -> bool:
    """A later trim of a run replaces its earlier ones or stays beside them, as other tasks' writes decide."""
    return isinstance(kept, Wipe) and bool(kept.upto)


def remainders(pending: Iterable[Write], kept: Sequence[Write]) -> list[Write | None]:
    """Return, for each pending write, what remains of it without the kept ones; None if nothing does."""
    by_target = dict(_with_targets(kept))
    return [_without(write, by_target.get(target)) for target, write in _with_targets(pending)]


def _without(write: Write, kept: Write | None) -> Write | None:
    if kept is None:
        return write
    if isinstance(write, Count) and isinstance(kept, Count):
        rest = Count(write.name, max(0, write.plus - kept.plus), max(0, write.minus - kept.minus))
        return rest if rest.plus or rest.minus else None
    if isinstance(write, Revision) and isinstance(kept, Revision):
        as_kept = _as_kept(write, kept)
        if write.text.startswith(as_kept) and write.text != as_kept:
            return appending(write.name, write.text[len(as_kept) :])
    return None


def _as_kept(write: Revision, kept: Revision) -> str:
    """Return the text that a pending edit would give if it were the kept one. That has no base if it only appends."""
    return kept.text if kept.base.text else write.base.text + kept.text
