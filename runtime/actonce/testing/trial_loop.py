"""The event loop of all trials of one `explore`. An app's global clients and locks work on only one loop."""

from __future__ import annotations

import asyncio  # noqa: TID251 - runs on the harness's loop, in virtual time
from collections.abc import Callable
from functools import partial
from typing import Any

from actonce.testing.loop import ManualLoop
from actonce.testing.threads import ThreadCalls

LATENCY_S_MAX = 3.0
"""A longer sleep keeps its time, and delays no other."""
GAP_S = 0.05
"""How long a branch goes on alone before the next one wakes."""


class TrialLoop(ManualLoop):
    """Starts each trial at time zero, and can reverse the latencies that fakes model with `asyncio.sleep`."""

    def __init__(self) -> None:
        super().__init__()
        self.reverses_sleeps = False
        """Whether sleeps that overlap end in reverse order. None ends early, and a lone one ends on time."""
        self._timers: list[asyncio.TimerHandle] = []
        self._sleeps = 0
        self._wake_ups: list[Callable[[], object]] = []
        """Those of the sleeps that are due, and wait for the others."""

    def release(self) -> None:
        """Clear what a trial has left, in place of closing."""
        self.thread_calls.close()
        self.thread_calls = ThreadCalls()
        self.set_default_executor(self.thread_calls.pool)
        for timer in self._timers:
            timer.cancel()
        self._timers = []
        self.virtual_s = self.skipped_s = 0.0
        self.reverses_sleeps = False
        self._sleeps = 0
        self._wake_ups = []

    def call_at(self, *args: Any, **options: Any) -> asyncio.TimerHandle:  # type: ignore[override]
        timer = super().call_at(*args, **options)
        self._timers.append(timer)
        return timer

    def call_later(self, delay: float, callback: Any, *args: Any, **options: Any) -> asyncio.TimerHandle:  # type: ignore[override]
        due_s = self.time() + delay
        is_sleep = len(args) == 2 and isinstance(args[0], asyncio.Future)  # its timer gets a future and a result
        if not (self.reverses_sleeps and is_sleep and delay <= LATENCY_S_MAX):
            return self.call_at(due_s, callback, *args, **options)
        self._sleeps += 1
        self.call_at(due_s, self._come_due, partial(callback, *args))
        return asyncio.TimerHandle(due_s, callback, args, self)  # the wake-up itself ignores a cancelled sleep

    def _come_due(self, wake_up: Callable[[], object]) -> None:
        self._sleeps -= 1
        self._wake_ups.append(wake_up)
        if not self._sleeps:
            for place, one in enumerate(reversed(self._wake_ups)):
                self.call_at(self.time() + place * GAP_S, one)
            self._wake_ups = []
