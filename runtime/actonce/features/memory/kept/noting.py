"""Notes a run's pending writes before each side effect. Used on the handler loop.

The note precedes the side effect's intent in the same log. So whoever knows that the side effect may have happened also
knows the writes, and can keep them without running the handler, as when a suspended task is cancelled.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from operator import eq

import msgspec

from actonce.features.memory.kept.notes import Noted, Pending, digest, noted_writes, portable, split
from actonce.features.replay.operations import Operation
from actonce.features.steps.api import StepRunner
from actonce.features.steps.blocks import PackedWrite
from actonce.model.writes import Put, Write
from actonce_crdt import Note


class WriteNotes:
    """The notes of one run."""

    def __init__(self, steps: StepRunner, keepable: Callable[[], list[Write]]) -> None:
        """
        Args:
            keepable: returns the pending writes that a failure would keep.
        """
        self._steps = steps
        self._keepable = keepable
        self._generation = len(steps.run.keeps)
        inherited = noted_writes(steps.run.steps) if steps.run.steps else []
        of_generation = [noted for noted in inherited if noted.generation == self._generation]
        self._actions = {noted.action for noted in of_generation if noted.epoch > steps.run.reopened_epoch}
        self._outdated = {noted.action for noted in of_generation} - self._actions
        """The actions whose noted writes a failure has dropped. Other tasks may have written since, so an operator's
        retry notes its own writes instead. Otherwise its next failure would keep the outdated ones."""
        self._latest: Noted | None = of_generation[-1] if of_generation else None
        self._packed: dict[int, tuple[Write, PackedWrite]] = {}
        """By its id, each write of the latest note with its packed form, so that a loop packs no write twice."""

    async def before(self, action: Operation) -> None:
        """Note the writes that are pending before this post, effect or child."""
        replay = self._steps.replay
        if action.id in self._actions and action.record is not None and replay.history.is_finished(action.record):
            return  # it may have happened, and the run that made it has noted its writes
        writes = self._keepable()
        if not writes and self._latest is None:
            return
        known = self._packed
        now_packed = [known.get(id(write)) or (write, await self._pack(write)) for write in writes]
        self._packed = {id(write): (write, packed) for write, packed in now_packed}
        self._write(action.id, [packed for _, packed in now_packed])

    async def before_replayed(self, action: Operation) -> None:
        """The same for an action that an earlier run has made, such as a child that has failed and been retried."""
        if action.id in self._outdated:
            await self.before(action)

    async def _pack(self, write: Write) -> PackedWrite:
        steps = self._steps
        values = steps.services.values
        if isinstance(write, Put) and len(write.value) > values.blobs.inline_bytes_max:
            write = replace(write, value=await values.store(write.value, steps.run, steps.deadline))
            steps.replay.note(Note.HELD, "", write.value)
        return portable(write)

    def _write(self, action: str, writes: list[PackedWrite]) -> None:
        base = self._latest
        shared = 0 if base is None else [*map(eq, base.writes, writes, strict=False), False].index(False)
        pending = Pending(self._generation, b"" if base is None else base.digest, shared, writes[shared:])
        packed = msgspec.msgpack.encode(pending)
        self._steps.replay.notes(Note.WRITES, split(action, packed))
        self._latest = Noted(action, self._generation, self._steps.run.epoch, digest(packed), writes)
