"""Reads the log of a thread, at a cost that depends on its current state and not on its length.

A segment builds on earlier ones, and a merge after a partition may change the log anywhere:

- It adds the other side's segments. Each side's are complete, and the last one gives the latest checkpoint.
- It removes the segment of a losing outcome, on which later turns of that side have built.
- It removes what one side has pruned or deleted, on which the other side has built.

So a segment counts only if the log has the checkpoints that it continues and all the values that it needs. A value
counts only with all its parts, so that a later turn stores it again instead of referring to it.

A counter beside the log holds the sum of its segments' checksums. It merges as the log does: a losing outcome's
addition is undone, and clearing spares concurrent additions.

A turn needs only the *current part* of the history. That is cached in RAM, and now and then stored beside the log as a
*summary*. Either is used only if it leads to that sum, and to all that the newer segments need. Otherwise the whole log
is read, so the log alone decides what a thread is.
"""

from __future__ import annotations

import functools
import threading  # noqa: TID251 - LangGraph runs nodes in threads of its own
from collections import defaultdict
from collections.abc import Callable, Container, Iterable
from dataclasses import dataclass, replace

import msgspec

from actonce import evict_on_erasure
from actonce.integrations.langgraph.records import (
    Call,
    Checkpoint,
    Leaf,
    Node,
    Ref,
    Segment,
    Summary,
    ThreadRecord,
    Writes,
    unpack_segment,
)
from actonce.integrations.langgraph.values import digest, needed_nodes

CHECKSUM_BYTES = 4
CACHE_BYTES_MAX = 64 * 1024 * 1024
OBJECT_BYTES = 600
"""A generous estimate of the RAM of a record or a node, without a leaf's data."""
BACKLOG_BYTES_MIN = 1024 * 1024
BACKLOG_STATES = 4
"""A summary is due when the segments since the last one are this many times its size."""


@dataclass(frozen=True, slots=True, kw_only=True)
class History:
    """What earlier turns stored. Attempts share it, so it must not be changed."""

    tip: bytes
    """The digest of the last segment."""
    head: bytes
    """The digest of the last segment that counts."""
    total: int
    """The sum of the checksums of all segments."""
    skipped: int
    """The number of segments that do not count."""
    records: list[ThreadRecord]
    nodes: dict[Ref, Node]
    is_whole: bool = True
    size: int = 0
    backlog: int = 0
    """The size of the segments since the latest summary."""
    conversation: str = ""
    """The key of the conversation that it is cached for."""

    @property
    def needs_summary(self) -> bool:
        """Whether the turn that continues it stores a summary."""
        return self.backlog > max(BACKLOG_BYTES_MIN, BACKLOG_STATES * self.size)

    def summary(self) -> bytes:
        """Its stored form."""
        segment = Segment(records=list(self.records), nodes=self.nodes).pack()
        return msgspec.msgpack.encode(Summary(tip=self.tip, head=self.head, total=self.total, segment=segment))


EMPTY = History(tip=b"", head=b"", total=0, skipped=0, records=[], nodes={})


class _Cache:
    """The current part of each recent thread, by its tip, oldest first."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._histories: dict[bytes, History] = {}
        self._size = 0

    def take(self, tip: bytes) -> History | None:
        with self._lock:
            history = self._histories.pop(tip, None)
            if history is not None:
                self._size -= history.size
            return history

    def keep(self, history: History) -> None:
        with self._lock:
            if history.size <= CACHE_BYTES_MAX and history.tip not in self._histories:
                self._histories[history.tip] = history
                self._size += history.size
            while self._size > CACHE_BYTES_MAX:
                self._size -= self._histories.pop(next(iter(self._histories))).size

    def drop(self, conversation: str) -> None:
        with self._lock:
            for tip in [tip for tip, history in self._histories.items() if history.conversation == conversation]:
                self._size -= self._histories.pop(tip).size


_cache = _Cache()
evict_on_erasure(lambda kind, key: _cache.drop(key))


def checksum(packed: bytes) -> int:
    """What a segment adds to the counter of its log."""
    return int.from_bytes(digest(packed)[:CHECKSUM_BYTES])


def read_whole(newest_first: Iterable[bytes]) -> History:
    """The history in these packed segments."""
    return _extended(EMPTY, list(newest_first))


def read_current(
    newest_first: Iterable[bytes], *, total: int, read_summary: Callable[[], bytes | None], conversation: str
) -> History:
    """The current part of the history in these segments, whose checksums add up to `total`. It reads few of them."""
    summary = functools.cache(lambda: _unpack_summary(read_summary()))
    log = iter(newest_first)
    fresh: list[bytes] = []
    for packed in log:
        tip = digest(packed)
        known = _cache.take(tip)
        if known is None and fresh and summary().tip == tip:  # the turn that stores one also adds a segment
            known = summary()
        if known is not None:
            history = _extended(known, fresh)
            if history.total != total or history.skipped > known.skipped:
                history = read_whole([*fresh, packed, *log])
            break
        fresh.append(packed)
    else:
        history = read_whole(fresh)
    return keep_current(history, total=total, conversation=conversation)


def keep_current(history: History, *, total: int, conversation: str) -> History:
    """The current part of a history, which is cached for the next turn."""
    records = current_records(history.records)
    nodes = needed_nodes(records, history.nodes)
    current = replace(
        history,
        total=total,
        records=records,
        nodes=nodes,
        is_whole=not history.tip,
        size=_size(len(records), nodes),
        conversation=conversation,
    )
    _cache.take(current.tip)
    _cache.keep(current)
    return current


def current_records(records: list[ThreadRecord]) -> list[ThreadRecord]:
    """The latest checkpoints of the graph and of the subgraphs that may go on, with all that belongs to them."""
    checkpoints = {(one.namespace, one.id): one for one in records if isinstance(one, Checkpoint)}
    roots = [one for one in checkpoints.values() if not one.namespace]
    latest: dict[str, Checkpoint] = {}
    is_recent = len(roots) < 2  # a subgraph may begin before its root checkpoint is stored
    for one in checkpoints.values():
        is_recent = is_recent or one is roots[-2]
        # Copied checkpoints may be grouped by namespace, and then only their ids give the order.
        if is_recent or is_lasting(one.namespace) or one.namespace in latest or one.id > roots[-1].id:
            latest[one.namespace] = one
    kept: set[tuple[str, str]] = set()
    for namespace, one in latest.items():
        place = (namespace, one.id)
        for _ in range(one.depth + 1):
            if place in checkpoints:
                kept.add(place)
                place = (namespace, checkpoints[place].parent or "")
    return [record for record in records if _checkpoint_of(record) in kept]


def is_lasting(namespace: str) -> bool:
    """Whether it is that of the graph, or of a subgraph with `checkpointer=True`. The others name a task."""
    return ":" not in namespace


def _checkpoint_of(record: ThreadRecord) -> tuple[str, str] | None:
    if isinstance(record, Checkpoint):
        return record.namespace, record.id
    if isinstance(record, Writes):
        return record.namespace, record.checkpoint
    return ("", record.checkpoint) if isinstance(record, Call) else None


def _unpack_summary(packed: bytes | None) -> History:
    if packed is None:
        return EMPTY
    summary = msgspec.msgpack.decode(packed, type=Summary)
    segment = unpack_segment(summary.segment)
    return History(
        tip=summary.tip,
        head=summary.head,
        total=summary.total,
        skipped=0,
        records=[record for record in segment.records if isinstance(record, ThreadRecord)],
        nodes=segment.nodes,
        is_whole=False,
    )


def _size(records: int, nodes: dict[Ref, Node]) -> int:
    data = sum(len(node.data) for node in nodes.values() if isinstance(node, Leaf))
    return data + OBJECT_BYTES * (records + len(nodes))


def _extended(history: History, newest_first: list[bytes]) -> History:
    if not newest_first:
        return history
    segments = {digest(packed): unpack_segment(packed) for packed in reversed(newest_first)}
    nodes = dict(history.nodes)
    _add_complete_values(nodes, segments.values())
    complete = _complete_segments(segments, history.records, nodes)
    records = [record for one in complete.values() for record in one.records if isinstance(record, ThreadRecord)]
    added = sum(_size(len(segment.records), segment.nodes) for segment in segments.values())
    return History(
        tip=digest(newest_first[0]),
        head=next(reversed(complete), history.head),
        total=history.total + sum(map(checksum, newest_first)),
        skipped=history.skipped + len(segments) - len(complete),
        records=history.records + records,
        nodes=nodes,
        is_whole=history.is_whole,
        backlog=added + (0 if history.needs_summary else history.backlog),
    )


def _add_complete_values(nodes: dict[Ref, Node], segments: Iterable[Segment]) -> None:
    """Add each node once its parts are there. Two segments may split one list differently, and either will do."""
    pending = [(ref, node, iter(node.refs())) for segment in segments for ref, node in segment.nodes.items()]
    waiting = defaultdict(list)
    while pending:
        entry = pending.pop()
        ref, node, unchecked = entry
        missing = next((part for part in unchecked if part not in nodes), None)
        if missing is not None:
            waiting[missing].append(entry)
        elif ref not in nodes:
            nodes[ref] = node
            pending += waiting.pop(ref, ())


def _complete_segments(
    segments: dict[bytes, Segment], earlier: list[ThreadRecord], nodes: Container[Ref]
) -> dict[bytes, Segment]:
    """Those that count, in their order. One may continue a later one, which a concurrent prune has written."""
    checkpoints = {record.id for record in earlier if isinstance(record, Checkpoint)}
    complete: set[bytes] = set()
    has_grown = True
    while has_grown:
        has_grown = False
        for name, segment in segments.items():
            if name in complete or not checkpoints.issuperset(segment.bases):
                continue
            if all(ref in nodes for record in segment.records for ref in record.refs()):
                complete.add(name)
                checkpoints.update(record.id for record in segment.records if isinstance(record, Checkpoint))
                has_grown = True
    return {name: segment for name, segment in segments.items() if name in complete}
