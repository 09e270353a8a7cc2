"""The stored form of threads and journals. Tags and the order of fields are a data format: only append to them."""

from __future__ import annotations

import zlib

import msgspec

Ref = bytes
"""The digest of a `Node`."""

COMPRESSION_LEVEL = 1


class _Stored(msgspec.Struct, array_like=True, frozen=True):
    def refs(self) -> list[Ref]:
        """The values that it needs."""
        return []


class Leaf(_Stored, frozen=True, tag="leaf"):
    """A value as LangGraph's serializer wrote it."""

    format: str
    data: bytes


class DictNode(_Stored, frozen=True, tag="dict"):
    """A dict with string keys."""

    items: dict[str, Ref]

    def refs(self) -> list[Ref]:
        return list(self.items.values())


class TupleNode(_Stored, frozen=True, tag="tuple"):
    """A tuple."""

    items: list[Ref]

    def refs(self) -> list[Ref]:
        return self.items


class ListNode(_Stored, frozen=True, tag="list"):
    """The list `prefix`, followed by `items`."""

    prefix: Ref | None
    items: list[Ref]

    def refs(self) -> list[Ref]:
        return self.items if self.prefix is None else [self.prefix, *self.items]


Node = Leaf | DictNode | TupleNode | ListNode


class Checkpoint(_Stored, frozen=True, tag="checkpoint"):
    """A checkpoint. `body` is all of it but the values of its channels."""

    thread: str
    namespace: str
    id: str
    parent: str | None
    body: Leaf
    metadata: Leaf
    channels: dict[str, Ref]
    depth: int = 0
    """The number of ancestors from whose writes its `DeltaChannel`s are rebuilt."""
    graph: str = ""
    """The label of the graph that wrote it. See `Owner`."""

    def refs(self) -> list[Ref]:
        return list(self.channels.values())


class Writes(_Stored, frozen=True, tag="writes"):
    """What a LangGraph task wrote after a checkpoint, as (index, channel, value)."""

    thread: str
    namespace: str
    checkpoint: str
    task: str
    path: str
    writes: list[tuple[int, str, Ref]]
    asked_s: int = 0
    """The Unix time at which the task has called `interrupt`; 0 if it has not, or if that is not known."""

    def refs(self) -> list[Ref]:
        return [ref for _, _, ref in self.writes]


class Call(_Stored, frozen=True, tag="call"):
    """A model call, a tool call or an effect within a node that may run again."""

    thread: str
    checkpoint: str
    """Of the root graph."""
    key: str
    result: Ref | None
    """None until it has finished."""
    answers: int = 0
    """Calls of `interrupt` that returned in it."""
    pauses: int = 0
    """Times that `interrupt` has ended it."""
    doubt: str = ""
    """The key of its effect, if a release before 1.0 has left that in doubt and gone on."""
    writes: Ref | None = None
    """What it has written to the state through its config, beside its result."""
    seat: tuple[str, int, tuple[bytes, ...], str, int] | None = None
    """Binds the number of an effect, a subgraph or a task to its input."""

    def refs(self) -> list[Ref]:
        return list(filter(None, (self.result, self.writes)))


class Drop(_Stored, frozen=True, tag="drop"):
    """Deletes checkpoints, given as (namespace, id), with their writes and calls."""

    thread: str
    checkpoints: list[tuple[str, str]]


ThreadRecord = Checkpoint | Writes | Call | Drop


class StorePut(_Stored, frozen=True, tag="put"):
    """A write to the store, or a deletion."""

    namespace: list[str]
    key: str
    item: bytes | None
    ttl_s: float | None
    deletes: bytes | None = None
    """The digest of the item that a deletion has found. A replay leaves any other item in place."""


class Chunks(_Stored, frozen=True, tag="chunks"):
    """What the graph streamed in the superstep that followed this root checkpoint."""

    after: str | None
    chunks: list[Ref]
    early: Ref | None = None
    """In a record without chunks: what a finished task or call has streamed in a superstep that is still open."""
    event: Ref | None = None
    """In a record without chunks: an event of `astream_events`."""

    def refs(self) -> list[Ref]:
        return [*self.chunks, *filter(None, (self.early, self.event))]


class Failure(_Stored, frozen=True):
    """An exception: its classes as (module, name), its message, and its attributes that are plain values."""

    classes: list[tuple[str, str]]
    message: str
    attributes: dict[str, str | int | float | bool | None]


class End(_Stored, frozen=True, tag="end"):
    """The run is over."""

    failure: Failure | None = None


class Note(_Stored, frozen=True, tag="note"):
    """See `Notes`."""

    kind: str
    value: Ref

    def refs(self) -> list[Ref]:
        return [self.value]


Record = ThreadRecord | StorePut | Chunks | End | Note


class Segment(_Stored, frozen=True):
    """Records, and those of their values that were not stored before."""

    records: list[Record]
    nodes: dict[Ref, Node]
    bases: tuple[str, ...] = ()
    """In a thread's log: the checkpoints of other segments that it continues."""
    notes: tuple[Note, ...] = ()
    """In a journal. They are stored apart from the other records."""

    def pack(self) -> bytes:
        """The bytes for a step's result or an item of memory."""
        return zlib.compress(msgspec.msgpack.encode(self), COMPRESSION_LEVEL)


class Summary(_Stored, frozen=True):
    """The current part of a thread, as its log gave it up to the segment `tip`. See `History`."""

    tip: bytes
    head: bytes
    total: int
    segment: bytes


_decoder = msgspec.msgpack.Decoder(Segment)


def unpack_segment(packed: bytes) -> Segment:
    """The inverse of `Segment.pack`."""
    return _decoder.decode(zlib.decompress(packed))
