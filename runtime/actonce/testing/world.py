"""The `World` of one process of a test's replica: the simulator's disk and network, and the real handler runner."""

from __future__ import annotations

import math
import threading  # noqa: TID251 - real handlers run in real threads
from collections import deque
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any

from actonce.core.world import Cancel, ProcessId, RunAsync, nothing
from actonce.features.waits.api import HandlerStopped
from actonce.server.thread_runner import ThreadRunner
from actonce.sim.disk import Disk
from actonce.sim.locks import LockStore
from actonce.sim.network import Network
from actonce.sim.world import SimWorld
from actonce.testing.loop import ManualLoop

current_world: ContextVar[HarnessWorld | None] = ContextVar("actonce_test_world", default=None)
"""The process whose handler runs here."""


class HarnessRunner(ThreadRunner):
    """Runs handlers as a real replica does, but on the engine's own loop. It knows when their threads work."""

    loop: ManualLoop

    def __init__(self, world: HarnessWorld) -> None:
        super().__init__()
        self.attach(self.loop)
        self._world = world
        self._held: list[Callable[[], None]] | None = []
        self._is_paused = False
        self._for_engine: deque[Callable[[], None]] = deque()
        self._local = threading.local()
        self._workers: set[object] = set()
        self._blocked: set[object] = set()

    @property
    def has_working_threads(self) -> bool:
        """Whether a thread of `plain` does anything but wait for the loop."""
        return not self._workers <= self._blocked

    def hold(self) -> None:
        """Deliver nothing to handlers until `release`, as if their loop were blocked."""
        self._held = self._held or []

    def pause(self) -> None:
        """As `hold`, and the engine hears nothing from the handlers either."""
        self.hold()
        self._is_paused = True

    def release(self) -> None:
        """Deliver what was held."""
        if self._is_paused:
            self._is_paused = False
            self.engine(nothing)
        held = self._held or []
        self._held = None
        for call in held:
            self.post(call)

    def post(self, call: Callable[[], None]) -> None:
        if self._held is None:
            super().post(partial(self._world.guard, call))
        else:
            self._held.append(call)

    def engine(self, call: Callable[[], None]) -> None:
        super().engine(partial(self._deliver, call))

    def engine_lazily(self, call: Callable[[], None]) -> None:
        super().engine_lazily(partial(self._deliver, call))

    def engine_batched(self, call: Callable[[], None]) -> None:
        super().engine_batched(partial(self._deliver, call))

    def _deliver(self, call: Callable[[], None]) -> None:
        self._for_engine.append(call)
        while self._for_engine and not self._is_paused:
            self._world.guard(self._for_engine.popleft())

    def after_handlers(self, call: Callable[[], None]) -> None:
        self.engine(call)  # it only gathers entries into batches, and here every turn is flushed

    async def plain(self, work: Callable[[RunAsync], Any]) -> Any:
        worker = object()

        def as_worker(run_async: RunAsync) -> Any:
            self._local.worker = worker
            return self.loop.thread_calls.run(work, run_async)

        self._workers.add(worker)
        try:
            return await super().plain(as_worker)
        finally:
            self._workers.discard(worker)

    def from_thread(self, function: Callable[[], Coroutine[Any, Any, Any]]) -> Any:
        worker = getattr(self._local, "worker", None)

        async def blocking() -> Any:
            self._check_alive()
            self._blocked.add(worker)
            try:
                return await function()
            finally:
                self._blocked.discard(worker)

        current_world.set(self._world)  # the threads of a pool inherit no variables
        try:
            self._check_alive()
            return super().from_thread(blocking)
        finally:
            self._check_alive()

    def _check_alive(self) -> None:
        if self._world.dead:
            raise HandlerStopped("the replica has crashed")


@dataclass(slots=True)
class _Poll:
    """A timer that is due after one tick."""

    due_s: float
    call: Callable[[], None]

    def cancel(self) -> None:
        self.call = nothing


class HarnessWorld(SimWorld):
    """Create it in the running loop."""

    runner: HarnessRunner  # type: ignore[assignment]
    loop: ManualLoop

    def __init__(
        self,
        name: str,
        *,
        network: Network,
        disk: Disk,
        locks: LockStore,
        pid: int,
        is_gone: Callable[[ProcessId], bool],
        start_s: float,
        tick_s: float,
    ) -> None:
        current_world.set(self)  # first, since the process and its runner copy the context
        super().__init__(network, disk, name, network.rng, pid, is_gone, locks)
        self.runner = HarnessRunner(self)
        self.after_turn: Callable[[], None] = nothing
        self.error: Exception | None = None
        """What the engine raised. A real replica would have stopped."""
        self._start_s = start_s
        self._tick_s = tick_s
        self._polls: list[_Poll] = []

    def now(self) -> float:
        return super().now() - self.loop.skipped_s

    def host_wall(self) -> float:
        return self._start_s + self.loop.time()

    def guard(self, call: Callable[[], None]) -> None:
        try:
            super().guard(call)
            super().guard(self.after_turn)
        except Exception as error:
            self.error = self.error or error

    def call_later(self, delay_s: float, call: Callable[[], None]) -> Cancel:  # type: ignore[override]
        """Ticks are no timers of the loop, so that the clock can jump over many of them."""
        if delay_s != self._tick_s:
            return super().call_later(delay_s, call)
        poll = _Poll(self.loop.time() + delay_s, call)
        self._polls.append(poll)
        return poll

    @property
    def next_tick_s(self) -> float:
        """When its next tick is due, on the loop's clock."""
        return min((poll.due_s for poll in self._polls), default=math.inf)

    def tick(self, *, early: bool) -> None:
        """Schedule the ticks that are due, or with `early` all."""
        polls = self._polls
        self._polls = []
        for poll in polls:
            if early or poll.due_s <= self.loop.time():
                self.call_soon(lambda poll=poll: poll.call())  # type: ignore[misc]
            else:
                self._polls.append(poll)

    def kill(self) -> None:
        """All that reached the journal survives."""
        if not self.dead:
            super().kill()
            self._disk.sync_to(len(self._disk.rows))
            self._disk.crash()
