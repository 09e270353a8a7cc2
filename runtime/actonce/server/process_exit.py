"""The end of a process whose threads may hang."""

from __future__ import annotations

import asyncio  # noqa: TID251 - keeps the loop from waiting for threads that hang
import contextlib
import os
import sys
import threading  # noqa: TID251 - a timer ends a process whose threads hang
from concurrent.futures import ThreadPoolExecutor


def end_within(limit_s: float, status: int) -> None:
    """Let the process exit normally, but force it after `limit_s`. Call it on the event loop, when all work is done.

    Python waits for its threads indefinitely, and a sync handler may hang in one. A supervisor would then never
    restart a failed replica.
    """
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor())  # the loop would wait for the one it has
    timer = threading.Timer(limit_s, _end, [status])
    timer.daemon = True
    timer.start()


def _end(status: int) -> None:
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError):
            stream.flush()
    os._exit(status)
