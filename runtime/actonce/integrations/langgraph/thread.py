"""One LangGraph thread: a log of records in the conversation's memory, to which each turn appends one segment."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from itertools import dropwhile

import msgspec
from langgraph.checkpoint.base import writes_sort_key
from langgraph.checkpoint.serde.types import ERROR

from actonce import Conversation
from actonce.integrations.langgraph.history import (
    EMPTY,
    History,
    checksum,
    is_lasting,
    keep_current,
    read_current,
    read_whole,
)
from actonce.integrations.langgraph.records import (
    Call,
    Checkpoint,
    Drop,
    Node,
    Ref,
    Segment,
    ThreadRecord,
    Writes,
)
from actonce.integrations.langgraph.values import Values, digest, needed_nodes

THREADS = "langgraph/threads"
"""The map from the name of each thread's log to its id."""
SUMMARY_BYTES_MAX = 31 * 1024 * 1024
"""A larger one might not fit into a value of memory."""


def log_name(thread_id: str) -> str:
    """The name of a thread's log in its conversation."""
    return f"langgraph/{digest(thread_id.encode(errors='surrogatepass')).hex()}"


class Thread:
    """The records of a thread, indexed: those of its current state, and the older ones after `read_past`.

    Without a conversation, they begin with `history` and last only as long as the task.
    """

    def __init__(self, thread_id: str, values: Values, memory: Conversation | None, history: History = EMPTY) -> None:
        self.id = thread_id
        self.checkpoints: dict[str, dict[str, Checkpoint]] = defaultdict(dict)
        """Namespace -> id -> checkpoint, oldest first. Ids do not give the order, since the replicas' clocks differ."""
        self.calls: dict[str, Call] = {}
        self._writes: dict[tuple[str, str], list[Writes]] = defaultdict(list)
        self._values = values
        self._memory = memory
        self._name = log_name(thread_id)
        self._summary_name = f"{self._name}/summary"
        self._total_name = f"{self._name}/checksum"
        self._own: list[ThreadRecord] = []
        self._imported = 0
        self._own_segment = b""
        self._is_saved = True
        if memory is not None:
            memory.reserve(self._name)  # a reminder that ran beside a waiting turn would fork the thread
            history = read_current(
                reversed(memory.list(self._name)),
                total=memory.counter(self._total_name).value,
                read_summary=lambda: memory.get(self._summary_name),
                conversation=memory.key,
            )
        values.adopt(history.nodes)
        self._current = history
        self._earlier = history
        self._is_summarized = False
        self.is_new = not history.tip
        """No earlier turn has left anything."""
        self.stored: Mapping[Ref, Node] = history.nodes
        """The values of the state that earlier turns left."""
        self.origin = digest(self._name.encode(), history.head).hex()
        """Identifies the thread as this task found it."""
        self._reindex()

    def read_past(self) -> None:
        """Read the whole log, as this task found it."""
        if self._earlier.is_whole or self._memory is None:
            return
        current = self._current
        log = reversed(self._memory.list(self._name))
        whole = read_whole(dropwhile(lambda packed: digest(packed) != current.tip, log))
        if whole.head != current.head:
            raise RuntimeError(f"a merge has changed the thread {self.id!r} during this attempt")
        self._current = keep_current(whole, total=current.total, conversation=self._memory.key)
        self._earlier = whole
        self._values.adopt(whole.nodes)
        self._reindex()

    def find(self, namespace: str, checkpoint_id: str | None, *, root: str | None) -> Checkpoint | None:
        """The checkpoint with this id, or without one the latest. `root` is the root checkpoint of a subgraph's run."""
        if checkpoint_id:
            if not self.has(namespace, checkpoint_id):
                self.read_past()
            return self.checkpoints[namespace].get(checkpoint_id)
        if not self.checkpoints[namespace] and not is_lasting(namespace):
            latest = self.latest("")
            if root is None or (latest is not None and latest.id != root and self.has("", root)):
                self.read_past()
        return self.latest(namespace)

    def latest(self, namespace: str) -> Checkpoint | None:
        """The checkpoint that was added last."""
        return next(reversed(self.checkpoints[namespace].values()), None)

    def has(self, namespace: str, checkpoint_id: str) -> bool:
        """Whether there is such a checkpoint."""
        return checkpoint_id in self.checkpoints.get(namespace, ())

    def writes_of(self, checkpoint: Checkpoint) -> list[tuple[str, str, Ref]]:
        """(task, channel, value). The first write at an index counts; at the negative ones of errors, the last."""
        found: dict[tuple[str, int], tuple[str, str, Ref]] = {}
        for record in self._writes.get((checkpoint.namespace, checkpoint.id), ()):
            for index, channel, ref in record.writes:
                if index < 0 or (record.task, index) not in found:
                    found[record.task, index] = (record.path, channel, ref)
        order = sorted(found, key=lambda key: writes_sort_key(found[key][0], *key))
        return [(task, *found[task, index][1:]) for task, index in order]

    def task_writes(self, namespace: str, checkpoint: str, task: str) -> list[Writes]:
        """What each execution of a task has written, oldest first."""
        return [record for record in self.writes_after(namespace, checkpoint) if record.task == task]

    def writes_after(self, namespace: str, checkpoint: str) -> list[Writes]:
        """Those of all tasks, oldest first."""
        return self._writes.get((namespace, checkpoint), [])

    def finished_tasks(self, namespace: str) -> set[str]:
        """Those of a graph that have an output."""
        records = [record for one in self.checkpoints[namespace] for record in self.writes_after(namespace, one)]
        return {record.task for record in records if any(index >= 0 for index, _, _ in record.writes)}

    def failures(self, root_checkpoint: str, task: str) -> int:
        """The number of runs in which this task of the root graph has ended with an error."""
        records = self.task_writes("", root_checkpoint, task)
        return sum(channel == ERROR for record in records for _, channel, _ in record.writes)

    def records(self) -> Iterator[ThreadRecord]:
        """The shortest log that gives this thread."""
        self.read_past()
        for namespace in sorted(self.checkpoints):
            for checkpoint in self.checkpoints[namespace].values():
                yield checkpoint
                yield from self._writes.get((checkpoint.namespace, checkpoint.id), ())
        yield from (call for call in self.calls.values() if self.has("", call.checkpoint))

    def add(self, record: ThreadRecord) -> None:
        """Append a record. `save` writes it to memory."""
        if isinstance(record, Drop):
            self.read_past()
        self._own.append(record)
        self._is_saved = False
        self._index(record)

    def begin_with(self, records: list[ThreadRecord]) -> None:
        """Put imported records before this task's own, in place of any that were imported before."""
        self._own[: self._imported] = records
        self._imported = len(records)
        self._is_saved = False
        self._reindex()

    def retract(self, count: int) -> None:
        """Take back the records that were added last."""
        if count:
            del self._own[-count:]
            self._is_saved = False
            self._reindex()

    def save(self) -> None:
        """Write this task's records to memory, in place of those that it wrote before. They commit with its result."""
        if self._is_saved or self._memory is None:
            return
        log = self._memory.list(self._name)
        total = self._memory.counter(self._total_name)
        threads = self._memory.map(THREADS)
        if any(isinstance(record, Drop) for record in self._own):
            segment = self._values.segment(self.records())
            log.clear()
            total.clear()
            if self._summary_name in self._memory:
                del self._memory[self._summary_name]
        else:
            if self._current.needs_summary and self._current.size <= SUMMARY_BYTES_MAX and not self._is_summarized:
                self._memory[self._summary_name] = self._current.summary()
                self._is_summarized = True
            segment = self._continuation()
            if self._own_segment:
                log.pop()
                total.add(-checksum(self._own_segment))
        self._own_segment = segment.pack() if segment.records else b""
        if self._own_segment:
            log.append(self._own_segment)
            total.add(checksum(self._own_segment))
            if self._name not in threads:
                threads[self._name] = self.id
        elif self._name in threads and not log:
            del threads[self._name]
        self._is_saved = True

    def _continuation(self) -> Segment:
        """This task's records. They share only the values of the checkpoints that they continue.

        A concurrent prune that keeps those checkpoints therefore keeps all that the segment needs.
        """
        own = [record for record in self._own if isinstance(record, Checkpoint)]
        used = {(record.namespace, record.parent or "") for record in own}
        used |= {(record.namespace, record.checkpoint) for record in self._own if isinstance(record, Writes)}
        used -= {(record.namespace, record.id) for record in own}
        bases = [self.checkpoints[namespace][one] for namespace, one in sorted(used) if self.has(namespace, one)]
        segment = self._values.segment(self._own, needed_nodes(bases, self._earlier.nodes))
        return msgspec.structs.replace(segment, bases=tuple(base.id for base in bases))

    def _reindex(self) -> None:
        self.checkpoints.clear()
        self.calls.clear()
        self._writes.clear()
        for record in (*self._earlier.records, *self._own):
            self._index(record)

    def _index(self, record: ThreadRecord) -> None:
        if isinstance(record, Checkpoint):
            self.checkpoints[record.namespace][record.id] = record
        elif isinstance(record, Writes):
            self._writes[record.namespace, record.checkpoint].append(record)
        elif isinstance(record, Call):
            self.calls[record.key] = record
        else:
            for namespace, checkpoint_id in record.checkpoints:
                self.checkpoints[namespace].pop(checkpoint_id, None)
                self._writes.pop((namespace, checkpoint_id), None)
