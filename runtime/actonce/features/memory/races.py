"""Refuses a write to shared memory that two tasks at once would get wrong.

Two deposits both read a balance of 0, and each writes its own sum, so one of them is lost. Two orders both pop the
first voucher. Either needs two tasks at the same moment, which a test seldom has. So the write is refused whether or
not another task is running, unless the program has ruled that out.

There are two rules. A *place* is a register, or a field of a map.

- A task may *overwrite* a place whose value it has read only if its kind runs one task at a time.
- It may *take* something, which is to pop it, or to delete a place whose value it has read, also if it runs alone for
  its key, as the turn of a conversation does. The program must then give each key a collection of its own.

Asking whether a place exists is no read of its value, so that a task can fill a cache. Neither rule applies to a name
with a merge function, since that decides what becomes of two writes.

A counter or a set loses no update, so neither is refused. But two tasks that check one and then change it can both
pass the check. That is wrong for a spending limit and harmless for a statistic, and only the program's author knows
which it is. So the log says it, once for each kind.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextvars import ContextVar
from enum import Enum, auto

from actonce.core.errors import MemoryInvalid, NonRetryable
from actonce.features.memory.scopes import is_scoped
from actonce.model.agent import Agent
from actonce.model.run import Run

last_write_wins: ContextVar[bool] = ContextVar("actonce_last_write_wins", default=False)
"""Set by an adapter around the writes to a framework's store, whose users expect the later write to win."""

_OVERWRITE = (
    "{what} is overwritten after it was read, so of two tasks at once, one would lose its update. Keep the value in "
    "ctx.conversation, give the kind concurrency=1, or declare @agent.merge({name!r}). To add without checking the "
    "sum, use ctx.memory.counter. To fill a cache, ask `if key not in cache` and not for the value"
)
_TAKE = (
    "{what} is taken from shared memory, so two tasks at once could get the same one. Give the kind a conversation= "
    "whose turns alone take from {name!r}, or concurrency=1. To delete without reading, use `del`"
)
_WAIT = (
    "{what} is read before a durable wait and changed in the same task. A waiting task gives up its place under "
    "concurrency=, so another one could use the same value. Read and change it after the last wait, or in a child task"
)
_CHECK = (
    "kind %r reads the shared value %r and changes it too. Two tasks at once read the same value, so both can pass a "
    "limit or claim the same thing. If that matters, keep the value in the ctx.conversation of a short task, or give "
    "the kind concurrency=1 and read the value after its last wait"
)

log = logging.getLogger("actonce.handlers")


class MemoryRefused(MemoryInvalid, NonRetryable):
    """A use of memory could lose an update. Every attempt would be refused in the same way."""


class Read(Enum):
    """When a run has last read the value of a place, relative to its latest durable wait."""

    BEFORE_WAIT = auto()
    SINCE_WAIT = auto()


class Races:
    """What one run has read of shared memory, and whether it may change that. Any thread."""

    def __init__(
        self, run: Run, agent: Agent, replayed_read: Callable[[str, str], Read | None], warned_kinds: set[str]
    ) -> None:
        """
        Args:
            replayed_read: tells whether a step that this run has replayed had read the value of a name and a field.
            warned_kinds: those whose checks this replica has warned of. All its runs share the set.
        """
        self._run = run
        self._agent = agent
        self._replayed_read = replayed_read
        self._warned_kinds = warned_kinds
        self.reads: dict[tuple[str, str], Read] = {}
        """The run's own reads of stored values, by name and field. The field of a register is ""."""
        self._changed = ""
        """Describes something that the run has changed, and that only its limit on concurrency protects."""
        self._read_tallies: dict[str, Read] = {}
        """The counters and sets, or *tallies*, that the run has read, each with the time of its first read."""
        self._changed_tallies: set[str] = set()

    def changes(self, name: str, field: str, *, deletes: bool) -> None:
        """Check a write to a place, or its deletion. Raises `MemoryRefused`."""
        reads = (self.reads.get((name, field)), self._replayed_read(name, field))
        if any(reads) and not any(merge.takes(name) for merge in self._agent.merges.values()):
            what = f"a field of {name!r}" if field else repr(name)  # a field may be a user's data, and this is logged
            self._check(what, name, takes=deletes, spans_wait=Read.SINCE_WAIT not in reads)

    def pops(self, name: str) -> None:
        """Check the removal of a stored item from a list. Raises `MemoryRefused`."""
        self._check(f"an item of {name!r}", name, takes=True, spans_wait=False)

    def reads_tally(self, name: str) -> None:
        """Note a read of a counter or a set."""
        self._read_tallies.setdefault(name, Read.SINCE_WAIT)
        self._warn_if_checked(name)

    def changes_tally(self, name: str) -> None:
        """Note a change to a counter or a set."""
        self._changed_tallies.add(name)
        self._warn_if_checked(name)

    def _warn_if_checked(self, name: str) -> None:
        """Warn if the run has read and changed this tally, and another task of its kind could run in between."""
        spec = self._run.spec
        read = self._read_tallies.get(name)
        if read is None or name not in self._changed_tallies or spec.kind in self._warned_kinds or is_scoped(name):
            return
        has_one_place = spec.concurrency is not None and spec.concurrency.limit == 1
        is_alone = has_one_place and read is Read.SINCE_WAIT  # a waiting task gives up its place
        if not is_alone and not self._is_lone_occurrence():
            self._warned_kinds.add(spec.kind)
            log.warning(_CHECK, spec.kind, name)

    def wait_begins(self) -> None:
        """Check that the run may give up its place among the tasks of its kind. Raises `MemoryRefused`."""
        if self._changed:
            raise MemoryRefused(_WAIT.format(what=self._changed))
        self.reads = dict.fromkeys(self.reads, Read.BEFORE_WAIT)
        self._read_tallies = dict.fromkeys(self._read_tallies, Read.BEFORE_WAIT)
        for name in sorted(self._changed_tallies):
            self._warn_if_checked(name)

    def _check(self, what: str, name: str, *, takes: bool, spans_wait: bool) -> None:
        run = self._run
        if run.is_legacy or self._is_lone_occurrence() or (takes and run.turn is not None):
            return
        limit = run.spec.concurrency
        is_alone = limit is not None and limit.limit == 1 and (takes or limit.key is None)
        if not is_alone:
            raise MemoryRefused((_TAKE if takes else _OVERWRITE).format(what=what, name=name))
        if spans_wait:
            raise MemoryRefused(_WAIT.format(what=what))
        self._changed = what

    def _is_lone_occurrence(self) -> bool:
        """Whether the task belongs to a declared schedule whose occurrences do not overlap."""
        kind = self._run.spec.kind
        return any(one.kind == kind and one.overlap != "allow" for one in self._agent.schedules.values())
