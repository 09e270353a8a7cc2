"""Packs staged entries into `Proposal` entries, and finds the proposals that may still be published.

`tasks/replication/commits.py` decides when they are. A replica unpacks the proposal of another only if it needs the
contents.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import groupby, zip_longest
from operator import attrgetter

from msgspec import MsgspecError, Struct, msgpack

from actonce_crdt import Done, EntryId, EntryInvalid, MemoryWrite, Proposal, Record, State, Tally, decode, parse_ref
from actonce_crdt.blobs import VALUE_FIELDS
from actonce_crdt.entries import reencode
from actonce_crdt.memory.clears import key_name
from actonce_crdt.text_forks import TextFork

PART_BYTES = 128 * 1024

_identity = attrgetter("epoch", "stamp", "author")


class Body(Struct, array_like=True):
    """The stored contents of a proposal."""

    entries: list[bytes] = []
    text: bytes = b""
    """The update of the texts that goes with the entries."""
    timed_out: bool = False
    unseen_steps: tuple[str, ...] = ()
    """With `timed_out`: as in `Finished`, for an outcome."""


_pack = msgpack.Encoder().encode
_unpack = msgpack.Decoder(Body).decode


@dataclass(slots=True, kw_only=True, eq=False)
class Staged:
    """Finished entries that have not taken effect."""

    body: Body = field(default_factory=Body)
    records: list[Record] = field(default_factory=list)
    """The entries of `body`, decoded."""
    parts: list[Proposal] = field(default_factory=list)
    """Empty until they are proposed."""
    fork: TextFork | None = None
    """Where this process has edited the texts."""

    def split(self, *, task: str, epoch: int, stamp: int, author: str) -> None:
        """Make the `parts`."""
        if self.fork is not None:
            self.body.text = self.fork.take_update()
        packed = _pack(self.body)
        slices = [packed[start : start + PART_BYTES] for start in range(0, len(packed), PART_BYTES)]
        values = [VALUE_FIELDS[type(record)](record) for record in self.records if type(record) in VALUE_FIELDS]
        references = dict.fromkeys(filter(parse_ref, values))
        self.parts = [
            Proposal(f"?{author}.{stamp:x}.{number}", stamp, author, task, epoch, number, data, reference)
            for number, (data, reference) in enumerate(zip_longest(slices, references, fillvalue=b""))
        ]

    @property
    def outcome(self) -> Done | None:
        """The outcome of the proposing task, if it is among the entries."""
        last = self.records[-1]
        return last if type(last) is Done and last.key == self.parts[0].task else None


def due_proposals(state: State, task: str) -> list[Staged]:
    """List the proposals that the holder of a task must publish, oldest first."""
    parts = state.unpublished.get(task)
    return list(_assemble(part for part in parts.values() if is_open(state, part))) if parts else []


def unpublished_writes(state: State, name: str) -> list[MemoryWrite | Tally]:
    """List the writes to a name in memory that have their stamps, and may yet take effect. Any thread.

    An ignored proposal is among them, since a later seal may revive it.
    """
    if not state.unpublished and not state.ignored:
        return []
    groups: list[dict[str, Proposal] | dict[EntryId, Record]] = [*state.unpublished.values(), *state.ignored.values()]
    parts = {one for group in groups for one in list(group.values()) if type(one) is Proposal and is_open(state, one)}
    records = (record for staged in _assemble(parts, holding=f":{name}\0".encode()) for record in staged.records)
    return [record for record in records if isinstance(record, MemoryWrite | Tally) and key_name(record.key) == name]


def proposed_text(state: State, edit: MemoryWrite) -> bytes:
    """Return the update of the texts that was proposed with this entry, or b"" if none is known."""
    parts = {record for record in state.entries_about(edit.task).values() if type(record) is Proposal}
    return next((staged.body.text for staged in _assemble(parts, holding=reencode(edit))), b"")


def is_open(state: State, part: Proposal) -> bool:
    """Whether the task of a proposal has neither ended nor been retried by an operator since."""
    task = state.tasks.get(part.task)
    if task is None:
        return True
    is_over = task.done is not None and task.done.how != "skipped"
    return not is_over and (task.reopen is None or task.reopen.epoch < part.epoch)


def _assemble(parts: Iterable[Proposal], *, holding: bytes = b"") -> Iterator[Staged]:
    """Unpack the proposals with these parts. Of their entries, decode only those with the bytes `holding`."""
    for _, group in groupby(sorted(parts, key=_identity), key=_identity):
        ordered = sorted(group, key=attrgetter("part"))
        packed = b"".join([part.data for part in ordered])
        if holding not in packed:
            continue
        try:
            body = _unpack(packed)
            records = [decode(entry) for entry in body.entries if holding in entry]
        except MsgspecError, EntryInvalid, ValueError:
            continue  # the engine is just adding or publishing its parts, or a faulty replica wrote it
        if records:
            yield Staged(body=body, records=records, parts=ordered)
