"""Times the turns of an event loop from inside."""

from __future__ import annotations

import asyncio
import time
from typing import Any


class TurnMeter:
    """Tracks the longest turn of the running selector loop: the time between two polls, in which it reacts to nothing.

    It costs four clock readings a turn. Create and read it on the loop's thread.
    """

    def __init__(self) -> None:
        selector = asyncio.get_running_loop()._selector  # type: ignore[attr-defined]
        self._select = selector.select
        selector.select = self._timed_select
        self._began_s = time.monotonic()
        self._began_cpu_s = time.thread_time()
        self._longest_s = 0.0
        self._longest_cpu_s = 0.0

    def take(self) -> dict[str, float]:
        """Return the longest turn since the last call, in real time and in the thread's own CPU time."""
        found = {"longest_turn_s": round(self._longest_s, 4), "longest_turn_cpu_s": round(self._longest_cpu_s, 4)}
        self._longest_s = 0.0
        self._longest_cpu_s = 0.0
        return found

    def _timed_select(self, timeout: float | None) -> Any:
        self._longest_s = max(self._longest_s, time.monotonic() - self._began_s)
        self._longest_cpu_s = max(self._longest_cpu_s, time.thread_time() - self._began_cpu_s)
        ready = self._select(timeout)
        self._began_s = time.monotonic()
        self._began_cpu_s = time.thread_time()
        return ready
