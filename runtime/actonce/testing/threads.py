"""Keeps a handler's threads from outliving a test, whose mocks and temporary folders they use."""

from __future__ import annotations

import threading  # noqa: TID251 - keeps track of a handler's real threads
import time  # noqa: TID251 - limits the wait for those threads
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from actonce.features.waits.api import HandlerStopped

CLOSE_S = 2.0
"""The longest wait for the threads, since a test may let a function hang on purpose."""


class ThreadCalls:
    """Tracks the calls that run in threads. A cancellation abandons such a call, but cannot end it."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._running = 0
        self._is_closed = False
        self._pool_threads: list[threading.Thread] = []
        self.pool = ThreadPoolExecutor(thread_name_prefix="asyncio", initializer=self._add_pool_thread)
        """For `asyncio.to_thread`. Inside `run`, the detector would take its calls for the runtime's."""

    def _add_pool_thread(self) -> None:
        self._pool_threads.append(threading.current_thread())

    def run(self, function: Callable[..., Any], *args: Any) -> Any:
        """Call the function in the current thread, unless the harness has closed."""
        with self._changed:
            if self._is_closed:
                raise HandlerStopped("the harness is closed")
            self._running += 1
        try:
            return function(*args)
        finally:
            with self._changed:
                self._running -= 1
                self._changed.notify_all()

    def close(self) -> None:
        """Refuse further calls, and wait for those that have begun."""
        deadline = time.perf_counter() + CLOSE_S
        self.pool.shutdown(wait=False, cancel_futures=True)
        with self._changed:
            self._is_closed = True
            self._changed.wait_for(lambda: not self._running, CLOSE_S)
        for thread in self._pool_threads:
            thread.join(deadline - time.perf_counter())
