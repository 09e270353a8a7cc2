"""The events of one task, in the RAM of the replica that runs it. Pure.

A *generation* is an append-only sequence of events under an id that is never used again. Whatever would change events
that a reader may already hold starts a new generation instead.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from itertools import islice

from msgspec import Struct

from actonce.mesh.wire.stream_messages import PAGE_EVENTS_MAX

STREAM_BYTES_MAX = 8 * 1024 * 1024
"""Of one generation. Beyond it the oldest events are dropped."""
EVENT_OVERHEAD_BYTES = 100
"""What an event takes in RAM besides its data."""
PAGE_BYTES = 32 * 1024
"""A page ends with the event that takes it to this size."""


class Emitted(Struct, frozen=True, gc=False):
    """One event."""

    data: bytes
    step: str
    """The label of the step that emitted it, or an empty string."""

    @property
    def size(self) -> int:
        """What it counts for in a buffer."""
        return len(self.data) + EVENT_OVERHEAD_BYTES


class EventQueue:
    """The newest events of a sequence, up to `STREAM_BYTES_MAX`."""

    def __init__(self, first: int = 0) -> None:
        self.first = first
        """The index of the oldest event that is kept."""
        self.end = first
        """The index of the next event."""
        self.events: deque[Emitted] = deque()
        self.size = 0

    def append(self, event: Emitted) -> None:
        """Add an event, and drop the oldest ones if there is no room."""
        self.events.append(event)
        self.end += 1
        self.size += event.size
        while self.size > STREAM_BYTES_MAX:
            self.size -= self.events.popleft().size
            self.first += 1

    def clear(self, *, skipped: int = 0) -> None:
        """Drop all events, and the next `skipped` ones. Later ones keep their indexes."""
        self.end += skipped
        self.first = self.end
        self.events.clear()
        self.size = 0

    def page(self, offset: int) -> tuple[bytes, ...]:
        """The data of the events from `offset` on, which lies between `first` and `end`."""
        found = []
        size = 0
        for index in range(offset, min(self.end, offset + PAGE_EVENTS_MAX)):
            data = self.events[index - self.first].data
            found.append(data)
            size += len(data)
            if size >= PAGE_BYTES:
                break
        return tuple(found)


def is_full_page(events: tuple[bytes, ...]) -> bool:
    """Whether a page may have ended before the newest event."""
    return len(events) >= PAGE_EVENTS_MAX or sum(map(len, events)) >= PAGE_BYTES


class TaskBuffer:
    """The current generation of a task, and the events of the steps that it finished on this replica."""

    def __init__(self, attempt: int, new_id: Callable[[], str]) -> None:
        self._new_id = new_id
        self.attempt = attempt
        self.generation = new_id()
        self.queue = EventQueue()
        self._position = 0
        """The number of events that the current run has emitted. Below `queue.end` while it repeats an earlier run."""
        self._open_steps: dict[str, list[Emitted]] = {}
        """By label. Empty once the queue has overflowed, which bounds its size."""
        self._finished_steps: dict[str, list[Emitted]] = {}
        """By the key of the step's entry."""
        self._finished_size = 0

    @property
    def size(self) -> int:
        """The bytes that it holds, at most."""
        return self.queue.size + self._finished_size

    def restart(self, attempt: int) -> None:
        """Begin a new generation, for a new run of the handler."""
        self.attempt = attempt
        self._open_steps.clear()
        self._fork(0, ())

    def replay(self) -> None:
        """Expect the handler to emit the same events again. Readers notice nothing unless it does not."""
        if self.queue.first:
            self.restart(self.attempt)
        else:
            self._open_steps.clear()
            self._position = 0

    def append(self, event: Emitted) -> None:
        """Take the next event of the current run."""
        queue = self.queue
        if queue.first <= self._position < queue.end and queue.events[self._position - queue.first] == event:
            self._position += 1
        else:
            self.end_replay()
            self.queue.append(event)
            self._position = self.queue.end
        if self.queue.first:
            self._open_steps.clear()
        elif event.step:
            self._open_steps.setdefault(event.step, []).append(event)

    def skip(self, count: int) -> None:
        """Account for events that overflowed before they got here."""
        self.end_replay()
        self.queue.clear(skipped=count)
        self._position = self.queue.end

    def end_replay(self) -> None:
        """Withdraw the events that the current run has not repeated."""
        queue = self.queue
        if self._position < queue.end:
            first = min(queue.first, self._position)
            self._fork(first, islice(queue.events, self._position - first))

    def finish_step(self, label: str, key: str) -> None:
        """Keep the events of a step, for a later run that uses its recorded result."""
        events = self._open_steps.pop(label, [])
        size = sum(event.size for event in events)
        if events and self._finished_size + size <= STREAM_BYTES_MAX:
            self._finished_steps[key] = events
            self._finished_size += size

    def replay_step(self, label: str, key: str) -> None:
        """Emit the events of a recorded step again, if they are here."""
        for event in self._finished_steps.get(key, ()):
            self.append(event)
        self._open_steps.pop(label, None)

    def withdraw_step(self, label: str) -> None:
        """Take back the events of a step that is about to be tried again."""
        self._open_steps.pop(label, None)
        if any(event.step == label for event in self.queue.events):
            self.end_replay()
            self._fork(self.queue.first, (event for event in self.queue.events if event.step != label))

    def forget_steps(self) -> None:
        """Drop what only a later run could use."""
        self._open_steps.clear()
        self._finished_steps.clear()
        self._finished_size = 0

    def clear(self) -> None:
        """Free all events. A reader that has them all can still continue."""
        self.queue.clear()
        self.forget_steps()

    def _fork(self, first: int, events: Iterable[Emitted]) -> None:
        queue = EventQueue(first)
        for event in events:
            queue.append(event)
        self.generation = self._new_id()
        self.queue = queue
        self._position = queue.end
