"""Has a sync graph store its writes in the order in which an async graph does.

It stores them from a thread pool, so those of a task could arrive after its caller's, or after the next checkpoint.
A rerun skips the task once either is recorded, and would lose what the task has written, changed and streamed.

LangGraph has queued the awaited writes before those that wait for them, so a small pool does not deadlock.
"""

from __future__ import annotations

import threading  # noqa: TID251 - LangGraph runs nodes in threads of its own
from collections.abc import Callable
from dataclasses import dataclass, field

WAIT_S = 5.0
"""Bounds the wait for writes that LangGraph never stores."""

Superstep = tuple[str, int | None]
"""The namespace of a graph, and its step."""


@dataclass(slots=True)
class _Task:
    superstep: Superstep
    caller: str
    returned_calls: list[str] = field(default_factory=list)
    """The `@task`s that have returned before it did."""
    has_returned: bool = False


class WriteOrder:
    """Any thread may call it."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._tasks: dict[str, _Task] = {}
        self._unwritten: set[str] = set()

    def begin(self, task: str, superstep: Superstep, *, caller: str = "") -> None:
        """Note a node, or a `@task`, which belongs to the superstep of its caller."""
        with self._changed:
            if caller in self._tasks:
                superstep = self._tasks[caller].superstep
            self._tasks.setdefault(task, _Task(superstep, caller))

    def expect(self, task: str) -> None:
        """Note that a task has returned, so that its writes are on their way."""
        with self._changed:
            self._tasks[task].has_returned = True
            self._unwritten.add(task)
            caller = self._tasks.get(self._tasks[task].caller)
            if caller is not None and not caller.has_returned:
                caller.returned_calls.append(task)

    def arrive(self, task: str) -> None:
        """Note that the writes of a task have come."""
        with self._changed:
            self._unwritten.discard(task)
            self._changed.notify_all()

    def await_calls(self, task: str) -> None:
        """Block until the writes of a task's own `@task`s have come."""
        if task in self._tasks:
            self._await(lambda: self._unwritten.isdisjoint(self._tasks[task].returned_calls))

    def await_superstep(self, superstep: Superstep) -> None:
        """Block until the writes of its tasks have come."""
        self._await(lambda: all(self._tasks[task].superstep != superstep for task in self._unwritten))

    def _await(self, has_come: Callable[[], bool]) -> None:
        with self._changed:
            self._changed.wait_for(has_come, WAIT_S)
