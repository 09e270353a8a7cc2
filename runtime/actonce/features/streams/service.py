"""The source side of streams: buffers the events of this replica's runs, and answers requests for them.

The source keeps nothing for a reader but its latest request, for a few seconds. So no reader can hold up a task.

Not promised: that events outlive this process. They are never written to disk.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Protocol

from msgspec.structs import replace

from actonce.core.events import Port
from actonce.core.ownership import Member
from actonce.core.world import World
from actonce.features.streams.buffer import EventQueue, TaskBuffer
from actonce.features.streams.router import StreamRouter
from actonce.features.streams.source import source_of
from actonce.mesh.wire.stream_messages import StreamPage, StreamRead
from actonce.model.run import Run
from actonce.storage.ledger import Ledger
from actonce_crdt import Step, TaskState

TOTAL_BYTES_MAX = 64 * 1024 * 1024
"""Of all streams of a replica. Beyond it the events of the longest idle streams are dropped."""
KEEP_S = 300.0
"""How long a stream is kept after its task's outcome."""
FINISHED_MAX = 20_000
"""Streams of finished tasks. Beyond it the oldest are dropped early."""
REQUEST_LIFE_S = 3.0
"""How long a request waits for events, unless it is repeated."""
REQUESTS_MAX = 20_000
"""Requests that wait. A further one is ignored, and so answered only when it is repeated."""
LINGER_S = 1.0
"""How long a leaving replica waits for a reader to ask for its next page."""

RequestKey = tuple[str, int]


class LocalReaders(Protocol):
    """The readers on this replica."""

    def push(self, number: int, generation: str, end: int, events: tuple[bytes, ...]) -> bool:
        """Offer the events from the offset of a request to `end`. If they are taken, it stays open for the next."""
        ...


@dataclass(slots=True)
class _Stream:
    buffer: TaskBuffer
    epoch: int
    run: Run | None
    """The latest run; None once the task has an outcome."""
    sealed: int = 0
    """As `StreamPage.sealed`."""
    counted_bytes: int = 0


@dataclass(frozen=True, slots=True)
class _Finished:
    expires_at: float
    stamp: int
    """No lower than the stamp of the outcome."""


class Streams:
    """The streams of the tasks that run, or recently ran, on this replica."""

    def __init__(
        self, *, world: World, me: Member, ledger: Ledger, router: StreamRouter, running: Mapping[str, Run]
    ) -> None:
        self._world = world
        self._me = me
        self._ledger = ledger
        self._router = router
        self._running = running
        self._generations = 0
        self._streams: dict[str, _Stream] = {}
        self._by_activity: OrderedDict[str, None] = OrderedDict()
        """The streams that hold events, longest idle first."""
        self._finished: OrderedDict[str, _Finished] = OrderedDict()
        self._forgotten_stamp = 0
        """A task that this process finished later than this, and that has no stream, emitted nothing."""
        self._requests: dict[str, dict[RequestKey, StreamRead]] = {}
        """By task."""
        self._request_ends: OrderedDict[RequestKey, tuple[float, str]] = OrderedDict()
        """When each request expires, and its task; earliest first."""
        self._reading_until = -math.inf
        self.total_bytes = 0
        self.local_readers: Port[LocalReaders] = Port()

    @property
    def idle(self) -> bool:
        """Whether no reader seems to be on its way to the end of a stream."""
        return self._world.now() >= self._reading_until

    # Runs

    def run_started(self, run: Run) -> None:
        """A handler starts, perhaps not for the first time."""
        stream = self._streams.get(run.task)
        if stream is not None:
            if stream.run is not None and stream.run.attempt == run.attempt:
                stream.buffer.replay()
            else:
                stream.buffer.restart(run.attempt)
            stream.run = run
            stream.epoch = run.epoch
            stream.sealed = 0
            self._finished.pop(run.task, None)
            self._count(run.task, stream)
        self._wake(run.task)

    def append(self, run: Run, emitted: EventQueue) -> None:
        """Take the events that a run has emitted since the last call. Those of a revoked run are dropped."""
        if run.revoked:
            return
        stream = self._streams.get(run.task) or self._open(run)
        if emitted.first:
            stream.buffer.skip(emitted.first)
        for event in emitted.events:
            stream.buffer.append(event)
        self._updated(run.task, stream)

    def step_recorded(self, run: Run, step: Step) -> None:
        """A step has finished."""
        if (stream := self._stream_of(run)) is not None:
            stream.buffer.finish_step(step.name, step.key)
            self._count(run.task, stream)

    def step_replayed(self, run: Run, step: Step) -> None:
        """A run uses a recorded result in place of running the step."""
        if (stream := self._stream_of(run)) is not None:
            stream.buffer.replay_step(step.name, step.key)
            self._updated(run.task, stream)

    def step_retried(self, run: Run, label: str) -> None:
        """A step failed, and its function is called again."""
        if (stream := self._stream_of(run)) is not None:
            stream.buffer.withdraw_step(label)
            self._updated(run.task, stream)

    def changed(self, keys: Iterable[str]) -> None:
        """Entries of these keys came, perhaps outcomes."""
        if not self._streams and not self._requests:
            return
        for key in keys:
            if (stream := self._streams.get(key)) is not None:
                self._check_outcome(key, stream, self._ledger.task(key))
            self._wake(key)

    def _stream_of(self, run: Run) -> _Stream | None:
        return None if run.revoked else self._streams.get(run.task)

    def _open(self, run: Run) -> _Stream:
        stream = _Stream(buffer=TaskBuffer(run.attempt, self._new_generation), epoch=run.epoch, run=run)
        self._streams[run.task] = stream
        return stream

    def _new_generation(self) -> str:
        self._generations += 1
        return f"{self._ledger.client_id:x}.{self._generations:x}"

    def _updated(self, task: str, stream: _Stream) -> None:
        self._count(task, stream)
        self._wake(task)

    def _check_outcome(self, task: str, stream: _Stream, state: TaskState) -> None:
        done = state.done
        is_open = state.task is not None and (done is None or done.how == "skipped")  # a skip does not stop a run
        if is_open:
            return
        source = source_of(state)
        is_ours = source is not None and source.name == self._me.name
        if done is not None and source is not None and is_ours and (source.epoch == stream.epoch or not done.ok):
            stream.sealed = source.epoch
            if not done.how:
                stream.buffer.end_replay()
            if done.ok:
                stream.buffer.forget_steps()
        stream.run = None
        self._finished[task] = _Finished(expires_at=self._world.now() + KEEP_S, stamp=self._ledger.clock.last)
        self._finished.move_to_end(task)
        self._count(task, stream)

    # Memory

    def _count(self, task: str, stream: _Stream) -> None:
        size = stream.buffer.size
        self.total_bytes += size - stream.counted_bytes
        stream.counted_bytes = size
        self._by_activity[task] = None
        self._by_activity.move_to_end(task)
        while self.total_bytes > TOTAL_BYTES_MAX:
            self._free(next(iter(self._by_activity)))

    def _free(self, task: str) -> None:
        stream = self._streams[task]
        stream.buffer.clear()
        self.total_bytes -= stream.counted_bytes
        stream.counted_bytes = 0
        self._by_activity.pop(task, None)

    def drop(self, task: str) -> None:
        """The task was erased."""
        if task in self._streams:
            self._free(task)
            self._finished.pop(task, None)
            del self._streams[task]

    def tick(self) -> None:
        """Drop old streams, and requests that were not repeated."""
        now = self._world.now()
        while self._finished:
            task, finished = next(iter(self._finished.items()))
            if now < finished.expires_at and len(self._finished) <= FINISHED_MAX:
                break
            self._forgotten_stamp = max(self._forgotten_stamp, finished.stamp)
            self._free(task)
            del self._finished[task]
            del self._streams[task]
        while self._request_ends:
            key, (ends_at, _) = next(iter(self._request_ends.items()))
            if now < ends_at:
                break
            self._drop_request(key)
        self._router.tick()

    # Requests

    def requested(self, request: StreamRead) -> None:
        """Answer a request now, or when there is news."""
        key = (request.path[0], request.number)
        self._drop_request(key)
        if not self._answer(request) and len(self._request_ends) < REQUESTS_MAX:
            self._requests.setdefault(request.task, {})[key] = request
            self._request_ends[key] = (self._world.now() + REQUEST_LIFE_S, request.task)

    def _drop_request(self, key: RequestKey) -> None:
        if (found := self._request_ends.pop(key, None)) is not None:
            _, task = found
            del self._requests[task][key]
            if not self._requests[task]:
                del self._requests[task]

    def _wake(self, task: str) -> None:
        if task in self._requests:
            for key, request in list(self._requests[task].items()):
                if not self._push(key, request) and self._answer(request):
                    self._drop_request(key)

    def _push(self, key: RequestKey, request: StreamRead) -> bool:
        """Serve a local reader that lacks only the newest events of a live run. Resets, gaps and ends need a page."""
        stream = self._streams.get(request.task)
        if stream is None or key[0] != self._me.name:
            return False
        if stream.sealed or request.outcome or stream.epoch != request.epoch:
            return False
        generation = stream.buffer.generation
        queue = stream.buffer.queue
        end = queue.end
        if (request.offset and request.generation != generation) or not queue.first <= request.offset < end:
            return False
        events = queue.page(request.offset)
        if request.offset + len(events) < end:
            return False
        if not self.local_readers.get().push(request.number, generation, end, events):
            return False
        self._requests[request.task][key] = replace(request, generation=generation, offset=end, sealed=0)
        self._reading_until = self._world.now() + LINGER_S
        return True

    def _answer(self, request: StreamRead) -> bool:
        page = self._final_page(request) if request.outcome else self._live_page(request)
        if page is None:
            return False
        if page.events and not page.sealed:
            self._reading_until = self._world.now() + LINGER_S
        self._router.answer(page)
        return True

    def _live_page(self, request: StreamRead) -> StreamPage | None:
        stream = self._streams.get(request.task)
        run = self._running.get(request.task)
        is_running = run is not None and not run.revoked
        if stream is None:
            # A reader that holds another generation gets its reset without waiting for our first event.
            if run is None or not is_running or not request.offset:
                return None
            stream = self._open(run)
        elif stream.epoch < request.epoch and not (is_running and stream.run is run):
            return None  # left from an earlier claim of ours
        return _page(request, stream)

    def _final_page(self, request: StreamRead) -> StreamPage | None:
        stream = self._streams.get(request.task)
        if stream is not None and stream.sealed and stream.sealed == request.epoch:
            return _page(request, stream)
        state = self._ledger.task(request.task)
        done = state.done
        if done is None or done.stamp != request.outcome:
            return None  # one of the two replicas is behind
        ran_here = state.claim is not None and Member(*state.claim.claimant) == self._me
        would_be_kept = done.stamp > self._forgotten_stamp and done.how != "dropped"  # a drop comes long after the run
        if stream is None and ran_here and would_be_kept:
            return StreamPage(path=request.path, number=request.number, attempt=state.attempt + 1, sealed=request.epoch)
        return StreamPage(path=request.path, number=request.number, lost=True)


def _page(request: StreamRead, stream: _Stream) -> StreamPage | None:
    """What the reader lacks of this stream, or None if that is nothing."""
    buffer = stream.buffer
    queue = buffer.queue
    continues = request.generation == buffer.generation and request.offset <= queue.end
    offset = request.offset if continues else 0
    must_reset = request.offset > offset
    if offset == queue.end and not must_reset and stream.sealed in (0, request.sealed):
        return None
    first = max(offset, queue.first)
    events = queue.page(first)
    return StreamPage(
        path=request.path,
        number=request.number,
        generation=buffer.generation,
        attempt=buffer.attempt,
        first=first,
        events=events,
        sealed=stream.sealed if first + len(events) == queue.end else 0,
    )
