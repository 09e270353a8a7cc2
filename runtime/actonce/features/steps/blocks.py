"""Records a *block*: code that may act, wait and write to memory, and that a replay skips once it has finished. Pure.

A tool of the agent loop may wait for an approval, so it cannot be a step. Yet a replay should not run a finished tool
again. So the tool runs as a block, and the step after it stores a `Trace` of all that it has done.

Suppose that a tool makes the step "fetch" and adds an item to a list in `ctx.memory`. A replay skips the tool. Without
the trace, the handler's next "fetch" would take the tool's record. The item would be lost too, since writes to memory
are only *pending* until the task ends, and so every run must make them again.

**Invariant: a run that skips a block is left in the same state as the run that has made it.** Blocks do not nest.

`Replay.declare` (`attempt.py`) adds the operations to a running `Block`, and `features/memory/transaction.py` adds the
writes. In `engine/handler/context_calls.py`, `end_block` completes the trace, and `skip_block` applies it in a replay.
"""

from __future__ import annotations

import msgspec

from actonce.features.replay.operations import Operation
from actonce.features.steps.functions import inside, latest
from actonce.model.writes import Count, Put, Revision, Wipe, Write

_WRITES: dict[str, type[Write]] = {"Count": Count, "Put": Put, "Revision": Revision, "Wipe": Wipe}

PackedWrite = tuple[str, bytes]
"""The name of a write's class, and its encoded fields."""
Change = tuple[list[PackedWrite], PackedWrite | None]
"""One change to memory: the pending writes that it has dropped, and the write that it has added, if any."""
PostIdentity = tuple[str | None, str, bytes]
"""What makes two posts the same: the post's key or else the step around it, the sink, and a digest of the body."""


class Trace(msgspec.Struct, omit_defaults=True):
    """What a finished block has done. It is stored, so its fields and those of the writes may only be extended."""

    operations: list[str] = []
    """The ids of the block's steps, effects, posts, children and waits, in order. No later call may get one of them."""
    effects: list[str] = []
    """The ids of its finished effects that have a `key=`. A later effect with such a key must raise `KeyReused`."""
    failed_posts: list[tuple[PostIdentity, str]] = []
    """Each post that has raised, with its idempotency key. If the handler repeats the post, it must get that key."""
    questions: list[str] = []
    """The signal names of its questions to a chat's user. A chat numbers its questions, and must count these too."""
    asked_ms: int = 0
    """The Unix time of the run's latest question. Replicas tell questions apart by it, so the next must be later."""
    writes: list[Change] = []
    """Its changes to memory, in order."""


class Block:
    """Collects the trace of a block while that is running. Any thread.

    It uses two context variables of `functions.py`. `latest` is the operation that the calling code has made last, and
    `inside` is the label of the step around that code, or "" if there is none.
    """

    def __init__(self) -> None:
        self.trace = Trace()
        self.operations: dict[Operation, None] = {}
        """The operations that the block has made, as an ordered set."""
        self._revisions: dict[str, int] = {}
        """By the name of a text in memory, the index of its latest write in the trace."""
        self._start = latest.get()
        """The operation that the block follows."""

    def runs_here(self) -> bool:
        """Whether the calling code belongs to the block, and not to an asyncio task that runs beside it.

        The block's code follows either the operation before the block, or one of the block's own.
        """
        previous = latest.get()
        # The runtime sets `inside` before it calls a handler, and asyncio tasks inherit that. The threads of a pool
        # inherit nothing, so they have the default, None. Nothing shows whose work they do, so it counts as the
        # block's.
        is_in_pool_thread = inside.get() is None
        return is_in_pool_thread or previous is self._start or previous in self.operations

    def wrote(self, replaced: list[Write], write: Write | None) -> None:
        """Note a change to memory.

        Args:
            replaced: the run's pending writes that the change has dropped.
            write: the write that it has added. It is None if the change only takes pending writes back, as when the
                handler pops an item that it has just appended.
        """
        if isinstance(write, Revision):
            # A revision holds a whole text, so ten edits would store that text ten times. Only the latest is kept.
            if write.name in self._revisions:
                # An empty change takes the earlier one's place, so that the indexes in `_revisions` stay right.
                self.trace.writes[self._revisions[write.name]] = ([], None)
            self._revisions[write.name] = len(self.trace.writes)
            replaced = []  # this would be the earlier revision again, which a replay overwrites without being told
        packed_replaced = [pack_write(pending) for pending in replaced]
        packed_write = None if write is None else pack_write(write)
        self.trace.writes.append((packed_replaced, packed_write))


def pack_write(write: Write) -> PackedWrite:
    """Return the stored form of a write."""
    return type(write).__name__, msgspec.msgpack.encode(write)


def unpack_trace(packed: bytes) -> Trace:
    """Read a stored trace."""
    return msgspec.msgpack.decode(packed, type=Trace)


def unpack_write(packed: PackedWrite) -> Write:
    """Read a write of a trace."""
    name, fields = packed
    write: Write = msgspec.msgpack.decode(fields, type=_WRITES[name])
    return write
