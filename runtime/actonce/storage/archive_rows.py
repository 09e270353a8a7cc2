"""What an archive row holds, and how two rows are joined. Pure.

A row's data is the msgpack array `[damaged_at, *entries]`, with the encoded entries in sorted order, so replicas that
hold the same entries hold the same bytes. A task's row is the set of all its entries, including those that lost: they
are its history. Only spent proposals and replaced attributes are left out. A memory row holds only the entries that
make up the joined state of its key.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import reduce
from hashlib import blake2b

from msgspec import MsgspecError
from msgspec.msgpack import Decoder, Encoder

from actonce.core.archive import LIVE, ArchiveRow, RowFlag
from actonce.core.attributes import attributes_of, search_terms
from actonce.storage.open_tasks import describe
from actonce_crdt import (
    Claim,
    Clear,
    ClearState,
    Done,
    Doubt,
    EffectState,
    EntryId,
    EntryInvalid,
    Erase,
    Intent,
    Lost,
    MemoryRecord,
    MemoryWrite,
    PlaceState,
    Receipt,
    Record,
    State,
    Tally,
    TallyState,
    TaskState,
    Unknown,
    Void,
    cleared_name,
    decode,
    distinct_writes,
    encode,
    fold_task,
    is_dismissed,
    is_settled,
)
from actonce_crdt.blobs import all_blob_refs
from actonce_crdt.entries import reencode
from actonce_crdt.erasure.state import ERASE_PREFIX, join_erasures
from actonce_crdt.hashing import feed
from actonce_crdt.history.proposals import spent_parts
from actonce_crdt.memory.clears import lift_clears
from actonce_crdt.memory.state import lift_tallies, lift_writes

CHECKSUM_BYTES = 8

TASK_PREFIX = "t"
MEMORY_PREFIX = "m"

OPEN = "open"
"""The state of a task row that has no outcome yet, or an unresolved effect."""
PARTIAL = "partial"
"""The state of a task row that lacks the task's submission."""
DONE = "done"
FAILED = "failed"
"""With `DONE`, the state of a task that its handler ended. Any other outcome's state is its `Done.how`."""
REMOVED = "removed"
"""The state of a memory row without a value: a tombstone, a correction, or the deletions of a name."""

POSTED = "posted"
"""In `ArchiveRow.effects`, an effect with a receipt. Any other is listed by its `Doubt.settled`, or as "sending"."""
POSTED_AFTER_DOUBT = "posted after doubt"
"""In place of `POSTED`, for an effect that was in doubt or that an operator declared posted."""

SKIPPED = "skipped"
DISMISSED = "dismissed"
"""In place of `SKIPPED`, for an effect that an operator gave up."""

NO_CLIENT = 0
"""The client id of entries that come from the archive. No process has it."""

type FoldedTask = tuple[TaskState, Mapping[str, EffectState]]
"""What `fold_task` returns."""

_EMPTY = State()
_pack = Encoder().encode
_unpack = Decoder(tuple[int | bytes, ...]).decode


class RowInvalid(ValueError):
    """The data is not what `make_row` writes."""


@dataclass(slots=True)
class Contents:
    """The entries of one row. Treat it as immutable."""

    entries: Mapping[bytes, Record | None] = field(default_factory=dict)
    """Each encoded entry with its record; None where this version cannot read it."""
    damaged_at: int = 0
    """The stamp at which the row was found damaged; 0 if no entry is missing."""
    records: list[Record] = field(init=False, compare=False, repr=False)
    """The entries that this version can read."""
    _spent: set[Record] | None = field(default=None, init=False, compare=False, repr=False)

    def __post_init__(self) -> None:
        self.records = [record for record in self.entries.values() if record is not None]

    @property
    def incomplete(self) -> bool:
        """Whether entries may be missing."""
        return self.damaged_at > 0

    @property
    def newest(self) -> int:
        """A stamp that no entry exceeds, including the missing ones."""
        return max([self.damaged_at, *[record.stamp for record in self.records]])

    @property
    def spent(self) -> set[Record]:
        """The entries that are over: see `spent_parts`."""
        if self._spent is None:
            self._spent = spent_parts(self.records)
        return self._spent

    @classmethod
    def of(cls, records: Iterable[Record]) -> Contents:
        """The contents for these records."""
        return cls({encode(record): record for record in records})

    @property
    def blobs(self) -> tuple[bytes, ...]:
        """The digests of the blobs that the entries refer to, sorted."""
        return tuple(sorted(all_blob_refs(self.records)))

    def with_records(self, records: Iterable[Record]) -> Contents:
        """These contents and more entries from our own document, which say nothing about missing ones."""
        return Contents({**self.entries, **Contents.of(records).entries}, self.damaged_at)

    def with_stored(self, records: Iterable[Record]) -> Contents:
        """As `with_records`, for those of a `State`: they were checked when they entered the document."""
        return Contents({**self.entries, **{reencode(record): record for record in records}}, self.damaged_at)

    def join(self, other: Contents) -> Contents:
        """The union with another replica's row. A complete row repairs an incomplete one."""
        return Contents({**self.entries, **other.entries}, min(self.damaged_at, other.damaged_at))

    def without_spent_parts(self) -> Contents:
        """Drop the entries that are over, so that a row keeps no second copy of results, payloads and memory."""
        if not (spent := self.spent):
            return self
        return Contents({data: one for data, one in self.entries.items() if one not in spent}, self.damaged_at)

    def view(self) -> State:
        """The entries folded into a state of their own."""
        ids: Iterable[EntryId] = ((NO_CLIENT, index) for index in range(len(self.entries)))
        return State.fold(zip(ids, self.records, strict=False))


def task_key(task: str) -> str:
    """The key of a task's row."""
    return TASK_PREFIX + task


def memory_key(place: str) -> str:
    """The key of the row for an entry key in memory."""
    return MEMORY_PREFIX + place


def is_task_key(key: str) -> bool:
    """Whether this is the key of a task's row."""
    return key.startswith(TASK_PREFIX)


def subject(key: str) -> str:
    """The task id or memory key of a row."""
    return key[1:]


def row_checksum(key: str, data: bytes) -> bytes:
    """Detects accidental damage, and tells two replicas whether their rows differ."""
    name = key.encode()
    digest = blake2b(len(name).to_bytes(2) + name, digest_size=CHECKSUM_BYTES)
    feed(digest, data)
    return digest.digest()


def is_intact(row: ArchiveRow) -> bool:
    """Whether the row passes its checksum."""
    return row.checksum == row_checksum(row.key, row.data)


def is_incomplete(row: ArchiveRow) -> bool:
    """Whether entries may be missing from the row, because it was damaged."""
    return bool(row.flags & RowFlag.INCOMPLETE)


def read_contents(data: bytes) -> Contents:
    """The entries in a row's data.

    Raises:
        RowInvalid: the data is malformed.
    """
    try:
        damaged_at, *items = _unpack(data)
    except (MsgspecError, ValueError) as error:
        raise RowInvalid(f"not an archive row: {error}") from None
    entries = _decode(items)
    if not isinstance(damaged_at, int) or not 0 <= damaged_at < 2**63 or len(entries) != len(items):
        raise RowInvalid("an archive row is a stamp followed by distinct entries")
    return Contents(entries, damaged_at)


def _decode(items: Iterable[int | bytes]) -> dict[bytes, Record | None]:
    entries: dict[bytes, Record | None] = {}
    for item in items:
        if type(item) is bytes:
            try:
                record = decode(item)
            except EntryInvalid:
                entries[item] = None
            else:
                entries[item] = None if type(record) is Unknown else record
    return entries


def make_row(key: str, contents: Contents, folded: FoldedTask | None = None) -> ArchiveRow:
    """The row with these contents, and its index columns. `folded` spares the join of a task's entries."""
    if is_task_key(key):
        return _task_row(key, contents, *(folded or fold_task(contents.records)))
    return _memory_row(key, contents)


def _task_row(key: str, contents: Contents, task: TaskState, effects: Mapping[str, EffectState]) -> ArchiveRow:
    records = contents.records
    flags = RowFlag.INCOMPLETE if contents.incomplete else 0
    if _is_disputed(records):
        flags |= RowFlag.DISPUTED
    needs = task.waiting is not None and task.waiting.needs
    if task.task is not None and (task.task.after or needs) and task.done is not None and not task.done.ok:
        flags |= RowFlag.PINS
    data = _pack([contents.damaged_at, *sorted(contents.entries)])
    label = task_label(task, effects.values())
    open_task = None
    if label == OPEN:
        is_whole = not contents.incomplete and len(records) == len(contents.entries)
        open_task = describe(task, effects.values(), records, is_whole=is_whole)
    return ArchiveRow(
        key=key,
        kind=task.task.kind if task.task is not None else "",
        state=label,
        stamp=task.task.stamp if task.task is not None else contents.newest,
        flags=int(flags),
        effects=",".join([effect_label(effects[name]) for name in sorted(effects)]),
        checksum=row_checksum(key, data),
        data=data,
        link=link_of(task),
        open_task=open_task,
        search_terms=search_terms(attributes_of(task)) if task.submitted_attributes or task.attributes else (),
    )


def link_of(task: TaskState) -> str:
    """What a task is indexed by: its conversation if its entries name one, or else its parent; "" for neither."""
    if conversation := task.conversation:
        return conversation_link(conversation)
    parent = parent_of(task)
    return task_key(parent) if parent else ""


def conversation_link(conversation: str) -> str:
    """The link of a conversation's tasks. That of a task's other children is its `task_key`."""
    return "c" + conversation


def parent_of(task: TaskState) -> str:
    """The task that this one was made from, or "". A resend may name that only as its dependency."""
    submission = task.task
    if submission is None:
        return ""
    return submission.after[0] if submission.after and submission.key.startswith("resend:") else submission.parent


def task_label(task: TaskState, effects: Iterable[EffectState]) -> str:
    """The state of a task's row."""
    if task.task is None:
        return PARTIAL
    if task.done is None or not all(map(is_settled, effects)):
        return OPEN
    return task.done.how or (DONE if task.done.ok else FAILED)


def effect_label(effect: EffectState) -> str:
    """How an effect is listed in `ArchiveRow.effects`."""
    resolution = effect.doubt.settled if effect.doubt is not None else "sending"
    if effect.receipt is not None or resolution == "posted":
        return POSTED if resolution in ("refused", "sending") else POSTED_AFTER_DOUBT
    return DISMISSED if is_dismissed(effect) else resolution


def _is_disputed(records: Iterable[Record]) -> bool:
    """True at least whenever `State.disputes` would name the task or one of its effects."""
    claimants = set()
    writers = set()
    for record in records:
        if type(record) is Claim:
            claimants.add(record.claimant)
        elif type(record) is Done or type(record) is Intent or type(record) is Receipt:
            writers.add((record.author, record.epoch))
        elif type(record) is Doubt:
            return True
    return len(claimants) > 1 or len(writers) > 1


def _join_memory(key: str, records: list[Record]) -> PlaceState | TallyState | ClearState:
    if cleared_name(key) is not None:
        return lift_clears(one for one in records if isinstance(one, Clear))
    if key.startswith("c:"):
        return lift_tallies([one for one in records if isinstance(one, Tally | Void)])
    return lift_writes([one for one in records if isinstance(one, MemoryWrite | Lost)])


def erasure_in(contents: Contents) -> Erase | None:
    """The join of the erasures in a row, if it has any."""
    erasures = [record for record in contents.records if isinstance(record, Erase)]
    return reduce(join_erasures, erasures) if erasures else None


def _memory_row(key: str, contents: Contents) -> ArchiveRow:
    records = contents.records
    encoded = {record: data for data, record in contents.entries.items()}
    state = _join_memory(subject(key), records)
    place_state = state if isinstance(state, PlaceState) else PlaceState()
    unreadable = [data for data, record in contents.entries.items() if record is None]
    erasure = erasure_in(contents) if subject(key).startswith(ERASE_PREFIX) else None
    kept = state.records() if erasure is None else (erasure,)
    joined = {encoded.get(record) or encode(record) for record in kept}
    data = _pack([contents.damaged_at, *sorted(joined.union(unreadable))])
    values = [write for write in place_state.live if write.value]
    flags = RowFlag.INCOMPLETE if contents.incomplete else 0
    if len(values) > 1 and len(distinct_writes(write for write in place_state.counted() if write.value)) > 1:
        flags |= RowFlag.CONFLICT
    expiries = [write.expires_ms for write in values]
    return ArchiveRow(
        key=key,
        kind="",
        state=LIVE if values or (isinstance(state, TallyState) and state.words) or contents.incomplete else REMOVED,
        stamp=0 if 0 in expiries else max(expiries, default=0),
        flags=int(flags),
        effects="",
        checksum=row_checksum(key, data),
        data=data,
    )


def check_belongs(key: str, contents: Contents) -> None:
    """Check that a peer's row holds only entries of its own task or memory key.

    Raises:
        RowInvalid: it does not.
    """
    task = subject(key) if is_task_key(key) else None
    for record in contents.records:
        if task is not None:
            belongs = type(record) in (Receipt, Doubt) or _EMPTY.task_of(record) == task
        else:
            belongs = isinstance(record, MemoryRecord) and memory_key(record.key) == key
        if not belongs:
            raise RowInvalid(f"the row {key!r} holds an entry for {record.key!r}")
    if not key.startswith((TASK_PREFIX, MEMORY_PREFIX)):
        raise RowInvalid(f"{key!r} is not the key of a row")
