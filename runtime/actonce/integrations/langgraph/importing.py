"""Copies a thread from the checkpointer that the graph had before, when its conversation first uses it.

The copy is a step, so a rerun builds on the same checkpoints. A *marker* in the agent's memory outlasts the
conversation, so that a deletion is not undone by a second copy. The old checkpointer is only read.
"""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Iterable
from typing import Any

import anyio.to_thread
from langchain_core.runnables import RunnableConfig
from langgraph.checkpoint.base import WRITES_IDX_MAP, CheckpointTuple
from langgraph.checkpoint.memory import InMemorySaver

from actonce import ConfigError, Context, NonRetryable, Step
from actonce.integrations.langgraph.checkpointer import delta_depth
from actonce.integrations.langgraph.history import current_records
from actonce.integrations.langgraph.journal import first_step
from actonce.integrations.langgraph.owners import Owner
from actonce.integrations.langgraph.records import Checkpoint, Leaf, ThreadRecord, Writes, unpack_segment
from actonce.integrations.langgraph.session import Session, marker_name, require_context
from actonce.integrations.langgraph.thread import Thread
from actonce.integrations.langgraph.values import Values

log = logging.getLogger("actonce.langgraph")

HISTORY_BYTES_MAX = 16 * 1024 * 1024
"""Of a larger thread only the current state is copied, since a step and a segment hold 32 MiB."""
_IN_HOME_CELL = object()


class Import:
    """Of one thread, in one attempt."""

    def __init__(self, session: Session, thread: Thread, owner: Owner) -> None:
        self._session = session
        self._thread = thread
        self._saver: Any = owner.previous
        self._config: RunnableConfig = {"configurable": {"thread_id": thread.id.removesuffix(owner.suffix)}}

    async def perform(self, context: Context) -> None:
        """Give the thread its old checkpoints, if that is due."""
        session, thread = self._session, self._thread
        if session.conversation is None or thread.id in session.imported:
            return
        if not thread.is_new:
            self._mark_earlier_thread()
            return
        step = Step("langgraph import", key=thread.origin)
        if await context.has_step(step):  # also if the old checkpointer is gone by now
            self._apply(await context.step(step, _recorded, b""))
        elif self._is_due() and not await context.has_step(first_step(thread.origin)):
            if packed := await self._read():
                self._check_not_taken()
                self._apply(await context.step(step, _recorded, packed))
        elif thread.id in session.previews:
            self._apply(await context.step(step, _recorded, session.previews[thread.id]))
        session.imported.add(thread.id)

    def preview(self) -> None:
        """As `perform`, where no step can be made. A later `perform` records it."""
        if self._thread.id not in self._session.imported and self._is_due() and (packed := self._read_blocking()):
            self._check_not_taken()
            self._session.previews[self._thread.id] = packed
            self._apply(packed)

    def _mark_earlier_thread(self) -> None:
        """A checkpoint that names no graph has begun this thread anew. Its old one must not come back either."""
        latest = self._thread.latest("")
        if latest is not None and not latest.graph and not isinstance(self._saver, InMemorySaver | None):
            self._session.markers.add(self._thread.id)

    def _is_due(self) -> bool:
        session, thread = self._session, self._thread
        if self._saver is None or session.conversation is None or thread.latest("") is not None:
            return False
        is_marked = thread.id in session.markers or self._marker() == session.marker
        return thread.is_new and not is_marked and not session.conversation.was_erased

    def _marker(self) -> Any:
        try:
            return require_context().memory.get(marker_name(self._thread.id))
        except NonRetryable:
            return _IN_HOME_CELL

    def _check_not_taken(self) -> None:
        marker = self._marker()
        if marker is _IN_HOME_CELL:
            raise NonRetryable(
                f"a cell cannot tell whether the thread {self._thread.id!r} was imported and then deleted: import "
                "old threads before you use --cell, and then compile the graph without its checkpointer"
            )
        if marker is not None:
            raise ConfigError(
                f"the thread {self._thread.id!r} has moved from the graph's checkpointer to another conversation: "
                "run all its turns as one kind of task, with one conversation key"
            )

    async def _read(self) -> bytes:
        """An async saver belongs to the app's event loop, which its sync methods reach from any other thread."""
        try:
            if isinstance(self._saver, InMemorySaver):
                return self._read_blocking()
            return await anyio.to_thread.run_sync(self._read_blocking)
        except NotImplementedError:
            return _pack([one async for one in self._saver.alist(self._config)], self._thread.id, self._saver.serde)

    def _read_blocking(self) -> bytes:
        try:
            return _pack(self._saver.list(self._config), self._thread.id, self._saver.serde)
        except NotImplementedError:
            raise
        except Exception as error:
            raise ConnectionError(
                f"the thread {self._thread.id!r} could not be imported from the graph's {type(self._saver).__name__}: "
                f"{error}. If no threads are left to import, compile the graph without a checkpointer"
            ) from error

    def _apply(self, packed: bytes) -> None:
        segment = unpack_segment(packed)
        with self._session.lock:
            self._session.values.adopt(segment.nodes)
            self._thread.begin_with([record for record in segment.records if isinstance(record, ThreadRecord)])
            self._session.markers.add(self._thread.id)


def _pack(checkpoints: Iterable[CheckpointTuple], thread_id: str, serde: Any) -> bytes:
    """The segment of these checkpoints, or nothing if there are none."""
    values = Values()
    oldest_first = sorted(checkpoints, key=lambda saved: saved.checkpoint["id"])
    records = [record for saved in oldest_first for record in _records(saved, thread_id, values, serde)]
    packed = values.segment(records).pack() if records else b""
    if len(packed) > HISTORY_BYTES_MAX:
        log.warning("the thread %r is imported without its older checkpoints, which are too large", thread_id)
        return values.segment(current_records(records)).pack()
    return packed


def _records(saved: CheckpointTuple, thread_id: str, values: Values, serde: Any) -> Iterable[ThreadRecord]:
    data: dict[str, Any] = dict(saved.checkpoint)
    channels = values.add_channels(data.pop("channel_values"), serde)
    namespace = saved.config["configurable"].get("checkpoint_ns", "")
    yield Checkpoint(
        thread=thread_id,
        namespace=namespace,
        id=data["id"],
        parent=None if saved.parent_config is None else saved.parent_config["configurable"]["checkpoint_id"],
        body=Leaf(*serde.dumps_typed(data)),
        metadata=Leaf(*serde.dumps_typed(saved.metadata)),
        channels=channels,
        depth=delta_depth(saved.metadata),
        graph="imported",
    )
    tasks: dict[str, list[tuple[int, str, bytes]]] = defaultdict(list)
    for task, channel, value in saved.pending_writes or ():
        tasks[task].append((WRITES_IDX_MAP.get(channel, len(tasks[task])), channel, values.add(value, serde)))
    for position, (task, writes) in enumerate(tasks.items()):
        path = f"{position:09}"  # a saver returns its writes in the order of their paths, but without them
        yield Writes(thread=thread_id, namespace=namespace, checkpoint=data["id"], task=task, path=path, writes=writes)


async def _recorded(packed: bytes) -> bytes:
    return packed
