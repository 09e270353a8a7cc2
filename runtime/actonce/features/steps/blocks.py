"""A block: code that may act, wait and write to memory, and that a replay skips once it has finished. Pure.

The step after a block stores its `Trace`. From that, a later run puts itself into the state in which the block has left
the first one. So no later call takes the block's records, numbers or keys, and no write is lost. Blocks do not nest.
"""

from __future__ import annotations

import msgspec

from actonce.features.replay.operations import Operation
from actonce.features.steps.functions import inside, latest
from actonce.model.writes import Count, Put, Revision, Wipe, Write

_WRITES: dict[str, type[Write]] = {"Count": Count, "Put": Put, "Revision": Revision, "Wipe": Wipe}

PackedWrite = tuple[str, bytes]


class Trace(msgspec.Struct, omit_defaults=True):
    """What a finished block has done. It is stored, so its fields and those of the writes may only be extended."""

    operations: list[str] = []
    """Their ids, in order."""
    effects: list[str] = []
    """The effects among them whose keys are used up."""
    failed_posts: list[tuple[tuple[str | None, str, bytes], str]] = []
    """As `Actions.raised`."""
    questions: list[str] = []
    """The signals of its questions to a chat's user."""
    asked_ms: int = 0
    writes: list[tuple[list[PackedWrite], PackedWrite | None]] = []
    """For each change to memory, the pending writes that it has replaced, and the new write."""


class Block:
    """A running block. Any thread."""

    def __init__(self) -> None:
        self.trace = Trace()
        self.operations: dict[Operation, None] = {}
        self._revisions: dict[str, int] = {}
        """By name, the index of a text's latest write."""
        self._start = latest.get()

    def runs_here(self) -> bool:
        """Whether the calling code belongs to the block, and not to a branch that runs beside it."""
        previous = latest.get()
        return inside.get() is None or previous is self._start or previous in self.operations

    def wrote(self, replaced: list[Write], write: Write | None) -> None:
        """Note a change to memory. Each revision holds its whole text, so only the latest is kept."""
        if isinstance(write, Revision):
            if write.name in self._revisions:
                self.trace.writes[self._revisions[write.name]] = ([], None)
            self._revisions[write.name] = len(self.trace.writes)
            replaced = []
        self.trace.writes.append(([_pack(one) for one in replaced], None if write is None else _pack(write)))


def _pack(write: Write) -> PackedWrite:
    return type(write).__name__, msgspec.msgpack.encode(write)


def unpack_trace(packed: bytes) -> Trace:
    """Read a stored trace."""
    return msgspec.msgpack.decode(packed, type=Trace)


def unpack_write(packed: PackedWrite) -> Write:
    """Read a write of a trace."""
    name, fields = packed
    write: Write = msgspec.msgpack.decode(fields, type=_WRITES[name])
    return write
