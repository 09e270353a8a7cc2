"""LangGraph's checkpointer interface, on the memory of a conversation."""

from __future__ import annotations

import builtins
import time  # noqa: TID251 - records when an interrupt was raised, by the real clock
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from typing import Any, Final

import anyio.lowlevel
import msgspec
from langchain_core.runnables import RunnableConfig
from langgraph.checkpoint.base import (
    WRITES_IDX_MAP,
    BaseCheckpointSaver,
    ChannelVersions,
    CheckpointMetadata,
    CheckpointTuple,
    get_checkpoint_metadata,
)
from langgraph.checkpoint.base import Checkpoint as CheckpointData
from langgraph.checkpoint.serde.types import ERROR, INTERRUPT

from actonce import ConfigError
from actonce.integrations.langgraph.failures import without_url_keys
from actonce.integrations.langgraph.journal import left
from actonce.integrations.langgraph.owners import Owner
from actonce.integrations.langgraph.records import Checkpoint, Drop, Leaf, Ref, ThreadRecord, Writes
from actonce.integrations.langgraph.resuming import CALLERS, COMMAND_TASK, RETURN, prepare_graph
from actonce.integrations.langgraph.run import RUN_KEY, current_run
from actonce.integrations.langgraph.session import Session, current_session
from actonce.integrations.langgraph.thread import Thread

START_PATH = "~__pregel_pull, __start__"
DELTA_COUNTERS: Final = "counters_since_delta_snapshot"


class Checkpointer(BaseCheckpointSaver[int]):
    """Keeps LangGraph's threads in the conversation of the running task. `durable` installs it.

    Checkpoints share the values that they repeat. Like any memory, they commit with the task's result. Use it through
    `durable`, without which a turn in progress is not recovered.

    A thread is visible only in the conversation that wrote it.

    Every method raises `ConfigError` outside a task.
    """

    _owner: Owner | None = None

    def _session(self) -> Session:
        return current_session()

    def _thread(self, session: Session, thread_id: object) -> Thread:
        given = session.default_thread if thread_id is None else thread_id
        return session.thread(given if self._owner is None else self._owner.thread_id(given))

    def _thread_of(self, session: Session, config: RunnableConfig) -> Thread:
        options = config.get("configurable", {})
        thread = self._thread(session, options.get("thread_id"))
        if (run := current_run()) and run.thread is thread:
            run.namespaces.add(options.get("checkpoint_ns", ""))
        return thread

    # Reading

    def get_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        """The checkpoint that the config names, or else the latest of its namespace."""
        session = self._session()
        options = config.get("configurable", {})
        namespace = options.get("checkpoint_ns", "")
        with session.lock:
            thread = self._thread_of(session, config)
            root = options.get("checkpoint_map", {}).get("")
            found = thread.find(namespace, options.get("checkpoint_id"), root=root)
            loaded = None if found is None else self._load(session, found)
            if (run := current_run()) and run.thread is thread:
                prepare_graph(run, options, loaded)
            return loaded

    def list(
        self,
        config: RunnableConfig | None,
        *,
        filter: dict[str, Any] | None = None,
        before: RunnableConfig | None = None,
        limit: int | None = None,
    ) -> Iterator[CheckpointTuple]:
        """Checkpoints, newest first. Without a config, those of all threads of this conversation."""
        session = self._session()
        options = {} if config is None else config.get("configurable", {})
        with session.lock:
            threads = session.all_threads() if config is None else [self._thread_of(session, config)]
            for thread in threads:
                thread.read_past()
            found = [
                checkpoint
                for thread in threads
                for namespace, checkpoints in thread.checkpoints.items()
                if options.get("checkpoint_ns") in (None, namespace)
                for checkpoint in _newest_first(checkpoints, before)
                if options.get("checkpoint_id") in (None, "", checkpoint.id)
            ]
        count = 0
        for checkpoint in found:
            if limit is not None and count >= limit:
                return
            metadata = self._metadata(checkpoint) if filter else {}
            if all(metadata.get(key) == value for key, value in (filter or {}).items()):
                count += 1
                with session.lock:
                    loaded = self._load(session, checkpoint)
                yield loaded

    def _load(self, session: Session, checkpoint: Checkpoint) -> CheckpointTuple:
        values = session.values
        data = self._body(checkpoint)
        data["channel_versions"] = _numbered(data["channel_versions"])
        data["versions_seen"] = {node: _numbered(seen) for node, seen in data["versions_seen"].items()}
        data["channel_values"] = {name: values.load(ref, self.serde) for name, ref in checkpoint.channels.items()}
        writes = session.thread(checkpoint.thread).writes_of(checkpoint)
        return CheckpointTuple(
            config=_config_of(checkpoint, checkpoint.id),
            checkpoint=data,
            metadata=self._metadata(checkpoint),
            parent_config=_config_of(checkpoint, checkpoint.parent) if checkpoint.parent else None,
            pending_writes=[(task, channel, values.load(ref, self.serde)) for task, channel, ref in writes],
        )

    def _body(self, checkpoint: Checkpoint) -> Any:
        return self.serde.loads_typed((checkpoint.body.format, checkpoint.body.data))

    def _metadata(self, checkpoint: Checkpoint) -> Any:
        return self.serde.loads_typed((checkpoint.metadata.format, checkpoint.metadata.data))

    # Writing

    def put(
        self,
        config: RunnableConfig,
        checkpoint: CheckpointData,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> RunnableConfig:
        """Store a checkpoint. In a durable run, it returns once the writes that led to it are replicated."""
        record = self._describe(config, checkpoint, metadata, new_versions)
        _await_writes(record, metadata)
        _add_checkpoint(record, checkpoint, metadata)
        _replicate_blocking()
        return _config_of(record, record.id)

    def put_writes(
        self, config: RunnableConfig, writes: Sequence[tuple[str, Any]], task_id: str, task_path: str = ""
    ) -> None:
        """Store what a task has written. In a durable run, it returns once they are replicated."""
        if current_run() is None and (run := config["configurable"].get(RUN_KEY)):
            run.call_inside(self.put_writes, config, writes, task_id, task_path)
            return
        if run := current_run():
            run.write_order.await_calls(task_id)
        self._add_writes(config, writes, task_id, task_path)
        _replicate_blocking()

    def _describe(
        self, config: RunnableConfig, data: CheckpointData, metadata: CheckpointMetadata, new_versions: ChannelVersions
    ) -> Checkpoint:
        session = self._session()
        namespace = config["configurable"].get("checkpoint_ns", "")
        parent_id = config["configurable"].get("checkpoint_id")
        with session.lock:
            thread = self._thread_of(session, config)
            parent = thread.checkpoints[namespace].get(parent_id or "")
            unchanged = {} if parent is None else self._unchanged(parent, data["channel_versions"], new_versions)
            changed = {name: value for name, value in data["channel_values"].items() if name not in unchanged}
            channels = unchanged | session.values.add_channels(changed, self.serde)
        return Checkpoint(
            thread=thread.id,
            namespace=namespace,
            id=data["id"],
            parent=parent_id,
            body=Leaf(*self.serde.dumps_typed({key: data[key] for key in data if key != "channel_values"})),
            metadata=Leaf(*self.serde.dumps_typed(get_checkpoint_metadata(config, metadata))),
            channels=channels,
            depth=delta_depth(metadata),
            graph="" if self._owner is None or namespace else self._owner.label,
        )

    def _unchanged(self, parent: Checkpoint, versions: ChannelVersions, new: ChannelVersions) -> dict[str, Ref]:
        """The values that a checkpoint shares with its parent. A fork differs from it without naming new versions."""
        before = self._body(parent)["channel_versions"]
        return {
            name: ref
            for name, ref in parent.channels.items()
            if name in versions and name not in new and versions[name] == before.get(name)
        }

    def _add_writes(self, config: RunnableConfig, writes: Sequence[tuple[str, Any]], task: str, path: str) -> None:
        session = self._session()
        options = config["configurable"]
        run = current_run()
        channels = {channel for channel, _ in writes}
        with session.lock:
            if run is not None:
                run.write_order.arrive(task)  # whoever has waited for it needs the lock too
            record = Writes(
                thread=self._thread_of(session, config).id,
                namespace=options.get("checkpoint_ns", ""),
                checkpoint=options["checkpoint_id"],
                task=task,
                path=path,
                writes=[
                    (
                        WRITES_IDX_MAP.get(channel, index),
                        channel,
                        session.values.add(without_url_keys(value), self.serde),
                    )
                    for index, (channel, value) in enumerate(writes)
                ],
                asked_s=int(time.time()) if run is not None and INTERRUPT in channels else 0,
            )
            if run is None:
                _add(session, [record])
                return
            run.is_interrupted |= INTERRUPT in channels
            if task == COMMAND_TASK or INTERRUPT in channels or ERROR in channels:
                run.add(record, until=(left(record.checkpoint),))
                run.is_flush_due |= run.has_unwritten_answer
                return
            run.add(record, until=(task,))
            run.act_on_answers()
            if RETURN in channels and any(not channel.startswith("__") for channel in channels):
                run.notes.add(CALLERS, (task, run.mutations.enclosing(task)), until=(task,))
            if RETURN in channels and not record.namespace:
                run.add_returned(task, dict(writes)[RETURN])
            checkpoints = [record.checkpoint, *options.get("checkpoint_map", {}).values()]
            run.mutations.finish(task, checkpoints, written=channels)
            run.journal.release([task, *checkpoints])
            run.is_flush_due |= not (run.has_free_start and path == START_PATH and not record.namespace)

    # Deleting and copying

    def delete_thread(self, thread_id: str) -> None:
        """Delete all checkpoints of a thread."""
        self.prune([thread_id], strategy="delete")

    def delete_for_runs(self, run_ids: Sequence[str]) -> None:
        """Delete this conversation's checkpoints whose metadata has one of these run ids."""
        wanted = {str(run_id) for run_id in run_ids}
        threads = current_session().all_threads()
        self._drop(threads, lambda checkpoint: str(self._metadata(checkpoint).get("run_id")) in wanted)

    def prune(self, thread_ids: Sequence[str], *, strategy: str = "keep_latest") -> None:
        """With "keep_latest", delete all but the latest checkpoint of each namespace. With "delete", all."""
        if strategy not in ("keep_latest", "delete"):
            raise ConfigError(f"strategy must be 'keep_latest' or 'delete', not {strategy!r}")
        session = self._session()
        threads = [self._thread(session, thread_id) for thread_id in thread_ids]
        if (
            strategy == "delete"
            and session.conversation is not None
            and self._owner is not None
            and self._owner.previous is not None
        ):
            session.markers.update(thread.id for thread in threads)
            _add(session, [])
        kept = set() if strategy == "delete" else {one for thread in threads for one in self._needed(thread)}
        self._drop(threads, lambda checkpoint: checkpoint.id not in kept)

    def copy_thread(self, source_thread_id: str, target_thread_id: str) -> None:
        """Copy a thread within this conversation."""
        session = self._session()
        with session.lock:
            records = self._thread(session, source_thread_id).records()
            target = self._thread(session, target_thread_id).id
            _add(session, [msgspec.structs.replace(record, thread=target) for record in records])

    def _needed(self, thread: Thread) -> Iterator[str]:
        """The latest checkpoints, and the ancestors from whose writes a `DeltaChannel` is rebuilt."""
        thread.read_past()
        for namespace, checkpoints in thread.checkpoints.items():
            checkpoint = thread.latest(namespace)
            while checkpoint is not None:
                yield checkpoint.id
                has_deltas = self._metadata(checkpoint).get(DELTA_COUNTERS)
                checkpoint = checkpoints.get(checkpoint.parent or "") if has_deltas else None

    def _drop(self, threads: builtins.list[Thread], is_dropped: Callable[[Checkpoint], bool]) -> None:
        session = self._session()
        with session.lock:
            for thread in threads:
                thread.read_past()
                checkpoints = [one for by_id in thread.checkpoints.values() for one in by_id.values()]
                dropped = [(one.namespace, one.id) for one in checkpoints if is_dropped(one)]
                if dropped:
                    _add(session, [Drop(thread=thread.id, checkpoints=dropped)])

    # The async forms. Only replication has to be waited for.

    async def aget_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        """As `get_tuple`."""
        return self.get_tuple(config)

    async def alist(
        self,
        config: RunnableConfig | None,
        *,
        filter: dict[str, Any] | None = None,
        before: RunnableConfig | None = None,
        limit: int | None = None,
    ) -> AsyncIterator[CheckpointTuple]:
        """As `list`."""
        for checkpoint in self.list(config, filter=filter, before=before, limit=limit):
            yield checkpoint

    async def aput(
        self,
        config: RunnableConfig,
        checkpoint: CheckpointData,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> RunnableConfig:
        """As `put`."""
        record = self._describe(config, checkpoint, metadata, new_versions)
        if record.namespace and (run := current_run()) and run.has_rich_stream:
            # LangGraph starts this call eagerly, while what the subgraph's superstep has streamed is still in the event
            # loop's queue. That must be recorded first, or a crash would keep the checkpoint and lose those chunks.
            await anyio.lowlevel.checkpoint()
        _add_checkpoint(record, checkpoint, metadata)
        await _replicate()
        return _config_of(record, record.id)

    async def aput_writes(
        self, config: RunnableConfig, writes: Sequence[tuple[str, Any]], task_id: str, task_path: str = ""
    ) -> None:
        """As `put_writes`."""
        self._add_writes(config, writes, task_id, task_path)
        await _replicate()

    async def adelete_thread(self, thread_id: str) -> None:
        """As `delete_thread`."""
        self.delete_thread(thread_id)

    async def adelete_for_runs(self, run_ids: Sequence[str]) -> None:
        """As `delete_for_runs`."""
        self.delete_for_runs(run_ids)

    async def aprune(self, thread_ids: Sequence[str], *, strategy: str = "keep_latest") -> None:
        """As `prune`."""
        self.prune(thread_ids, strategy=strategy)

    async def acopy_thread(self, source_thread_id: str, target_thread_id: str) -> None:
        """As `copy_thread`."""
        self.copy_thread(source_thread_id, target_thread_id)


def delta_depth(metadata: CheckpointMetadata) -> int:
    """See `Checkpoint.depth`."""
    return max((steps for _, steps in (metadata.get(DELTA_COUNTERS) or {}).values()), default=0)


def _config_of(checkpoint: Checkpoint, checkpoint_id: str) -> RunnableConfig:
    options = {"thread_id": checkpoint.thread, "checkpoint_ns": checkpoint.namespace, "checkpoint_id": checkpoint_id}
    return {"configurable": options}


def _numbered(versions: ChannelVersions) -> ChannelVersions:
    """LangGraph's own savers write a version as "number.random", and copies of their checkpoints have those."""
    return {name: int(one.partition(".")[0] or 0) if isinstance(one, str) else one for name, one in versions.items()}


def _newest_first(checkpoints: dict[str, Checkpoint], before: RunnableConfig | None) -> list[Checkpoint]:
    ids = list(checkpoints)
    bound = None if before is None else before.get("configurable", {}).get("checkpoint_id")
    if bound in checkpoints:
        ids = ids[: ids.index(bound)]
    elif bound:
        ids = [one for one in ids if one < bound]
    return [checkpoints[one] for one in reversed(ids)]


def _add(session: Session, records: Sequence[ThreadRecord]) -> None:
    """Add records that nobody has to wait for."""
    run = current_run()
    with session.lock:
        for record in records:
            if run is None:
                session.thread(record.thread).add(record)
                session.between_runs[record.thread].append(record)
            else:
                run.add(record)
        if run is None:
            session.save()


def _await_writes(checkpoint: Checkpoint, metadata: CheckpointMetadata) -> None:
    """Block for the writes that led to it. A subgraph with `durability="exit"` stores neither those nor the parent."""
    run = current_run()
    if run and metadata.get("source") == "loop" and run.thread.has(checkpoint.namespace, checkpoint.parent or ""):
        run.write_order.await_superstep((checkpoint.namespace, metadata.get("step")))


def _add_checkpoint(checkpoint: Checkpoint, data: CheckpointData, metadata: CheckpointMetadata) -> None:
    if run := current_run():
        if metadata.get("source") == "loop":
            with run.session.lock:
                run.mutations.add_checkpoint(checkpoint.namespace, data)
        run.add_checkpoint(checkpoint, ends_superstep=metadata.get("source") == "loop")
        return
    session = current_session()
    thread = session.thread(checkpoint.thread)
    latest = thread.latest(checkpoint.namespace)
    if latest is not None and latest.parent == checkpoint.id:
        thread.read_past()
        if not thread.has(checkpoint.namespace, checkpoint.id):
            raise ConfigError("the last checkpoint that is put becomes the state: copy a thread's oldest one first")
    _add(session, [checkpoint])


def _replicate_blocking() -> None:
    if run := current_run():
        run.context.from_thread(run.replicate)


async def _replicate() -> None:
    if run := current_run():
        await run.on_loop(run.replicate)
