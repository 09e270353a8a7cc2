"""Records a *block*: code that may act, wait and write to memory, and that a replay skips once it has finished. Pure.

A tool of the agent loop may wait for an approval, so it cannot be a step. Yet a replay should not run a finished tool
again. So the tool runs as a block, and the step after it stores a `Trace` of all that it has done.

**Invariant: a run that skips a block is left in the same state as the run that has made it.** So no later call takes
the block's records, numbers or keys, and no write to memory is lost. Blocks do not nest.
"""

from __future__ import annotations

import msgspec

from actonce.features.replay.operations import Operation
from actonce.features.steps.functions import inside, latest
from actonce.model.writes import Count, Put, Revision, Wipe, Write

_WRITES: dict[str, type[Write]] = {"Count": Count, "Put": Put, "Revision": Revision, "Wipe": Wipe}

PackedWrite = tuple[str, bytes]
"""The name of a write's class, and its encoded fields."""


class Trace(msgspec.Struct, omit_defaults=True):
    """What a finished block has done. It is stored, so its fields and those of the writes may only be extended."""

    operations: list[str] = []
    """The ids of the block's operations, in order."""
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
    """Collects the trace of a block while that is running. Any thread."""

    def __init__(self) -> None:
        self.trace = Trace()
        self.operations: dict[Operation, None] = {}
        """The operations that the block has made, as an ordered set."""
        self._revisions: dict[str, int] = {}
        """By the name of a text in memory, the index of its latest write in the trace."""
        self._start = latest.get()
        """The operation that the block follows."""

    def runs_here(self) -> bool:
        """Whether the calling code belongs to the block, and not to a branch that runs beside it."""
        previous = latest.get()
        is_in_pool_thread = inside.get() is None  # nothing shows who has started it, so it counts as the block's
        return is_in_pool_thread or previous is self._start or previous in self.operations

    def wrote(self, replaced: list[Write], write: Write | None) -> None:
        """Note a change to memory.

        Args:
            replaced: the run's pending writes that the change has replaced.
        """
        if isinstance(write, Revision):  # each revision holds its whole text, so only the latest is kept
            if write.name in self._revisions:
                self.trace.writes[self._revisions[write.name]] = ([], None)
            self._revisions[write.name] = len(self.trace.writes)
            replaced = []
        packed_replaced = [_pack(pending) for pending in replaced]
        packed_write = None if write is None else _pack(write)
        self.trace.writes.append((packed_replaced, packed_write))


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
