"""Changes that a replay makes if it can, and that never stop it, since an earlier release went on without them."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial

from actonce.features.changes.encoding import Unstorable
from actonce.features.changes.marks import fits, is_made, mark_of
from actonce.features.changes.snapshots import Change, Snapshot


def dump_most(
    before: Snapshot,
    changes: list[Change],
    may_lose: Callable[[Change], bool] = lambda change: True,
    mark: Callable[[object], int | None] = mark_of,
) -> tuple[str, str]:
    """The text of the changes that can be stored, and why others are left out, or "".

    Raises:
        Unstorable: one is not stored, and may not be lost.
    """
    dump = partial(before.dump, mark=mark, is_needed=lambda change: not may_lose(change))
    try:
        return dump(changes), ""
    except Unstorable as error:
        reason = str(error)
    with suppress(Unstorable):
        kept = [one for one in changes if not may_lose(one) or before.can_store(one.value)]
        return dump(kept), reason
    return dump([one for one in changes if not may_lose(one)]), reason


def load_fitting(before: Snapshot, text: str) -> list[Change]:
    """The changes in a text of `dump_most` whose places hold what they held in the first run."""
    try:
        fitting = [one for one in before.load(text) if fits(before, one)]
    except (LookupError, ValueError, AttributeError, TypeError):
        return []
    for change in filter(before.is_registered, fitting):
        before.note_write(change, partial(is_made, change))
    return fitting
