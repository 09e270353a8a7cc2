"""Decides which entries of a task's earlier runs are ignored, because its seals leave them out.

The seal with the highest epoch counts, then the highest one up to its base, and so on. A seal that this chain skips
belongs to a run that nobody has continued. So a later seal can revive an entry, and ignored entries are kept.

A receipt is never ignored, and neither is what operators, users and other tasks write about the task.
"""

from bisect import bisect_right
from collections.abc import Collection, Iterable, Sequence
from operator import attrgetter
from typing import TypeAlias

from actonce_crdt.effect import OPERATOR_EPOCH
from actonce_crdt.entries import Doubt, Intent, Receipt, Record, Step, Try
from actonce_crdt.indexes import EntryId
from actonce_crdt.step import is_part_of_run

from .entries import Proposal, Seal

Position: TypeAlias = tuple[int, int]
"""The epoch of a run, and the stamp of one of its entries."""

_epoch = attrgetter("epoch")


def position_in_run(record: Record) -> Position | None:
    """Return where an entry stands in its task's history, or None if seals do not apply to it."""
    if type(record) is Step:
        return (record.epoch or record.base_epoch, record.stamp) if is_part_of_run(record) else None
    if type(record) is Intent or type(record) is Try or type(record) is Proposal:
        return record.epoch, record.stamp
    return None


def chain_of(seals: Iterable[Seal]) -> list[Seal]:
    """Return the seals that count, oldest first."""
    chain: list[Seal] = []
    for seal in sorted(seals, key=attrgetter("epoch", "stamp", "author", "base", "until"), reverse=True):
        if not chain or seal.epoch <= chain[-1].base:
            chain.append(seal)
    return chain[::-1]


def is_left_out(record: Record, chain: Sequence[Seal]) -> bool:
    """Whether the next seal after an entry's run does not inherit the entry."""
    position = position_in_run(record)
    if position is None:
        return False
    index = bisect_right(chain, position[0], key=_epoch)
    return index < len(chain) and position > (chain[index].base, chain[index].until)


def ignored_among(records: Collection[Record]) -> set[Record]:
    """Find the ignored ones among all entries of a task.

    Operators write doubts too, so a doubt is ignored only together with another entry of its author: with an intent
    of the same epoch, or with the note of a function's error, whose stamp it shares.
    """
    chain = chain_of(record for record in records if type(record) is Seal)
    sent = {(one.key, one.epoch) for one in records if type(one) is Receipt}
    ignored = {one for one in records if is_left_out(one, chain)}
    ignored -= {one for one in ignored if type(one) is Intent and (one.key, one.epoch) in sent}
    unsent = {(one.key, one.epoch, one.author) for one in ignored if type(one) is Intent}
    notes = {(one.stamp, one.author) for one in ignored if type(one) is Step}
    for doubt in (one for one in records if type(one) is Doubt):
        is_error = is_dismissal(doubt) and (doubt.stamp, doubt.author) in notes
        if is_error or (doubt.key, doubt.epoch, doubt.author) in unsent:
            ignored.add(doubt)
    return ignored


def is_dismissal(record: Record) -> bool:
    """Whether an entry closes an effect for an operator, or because its function has raised an error."""
    return type(record) is Doubt and record.epoch == OPERATOR_EPOCH


class IgnoredEntries:
    """The entries of one `State` that are present, and take part in no join."""

    __slots__ = ("by_key", "by_task")

    def __init__(self) -> None:
        self.by_task: dict[str, dict[EntryId, Record]] = {}
        self.by_key: dict[str, dict[EntryId, str]] = {}
        """Entry key -> the task of each ignored entry with that key."""

    def add(self, task: str, entry_id: EntryId, record: Record) -> None:
        """Ignore an entry of this task."""
        self.by_task.setdefault(task, {})[entry_id] = record
        self.by_key.setdefault(record.key, {})[entry_id] = task

    def remove(self, entry_id: EntryId, record: Record) -> None:
        """Take away an entry that is ignored."""
        task = self.by_key[record.key].pop(entry_id)
        del self.by_task[task][entry_id]
        if not self.by_key[record.key]:
            del self.by_key[record.key]
        if not self.by_task[task]:
            del self.by_task[task]

    def task_of(self, record: Record) -> str:
        """Return the task of a record if it is ignored, and otherwise ""."""
        found = self.by_key.get(record.key, {}).items()
        return next((task for entry_id, task in found if self.by_task[task][entry_id] == record), "")
