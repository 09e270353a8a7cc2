"""The end of a process whose threads may hang."""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor


def end_within(limit_s: float, status: int) -> None:
    """End this process in the usual way, but no later than this. To be called on its event loop, when all is done.

    Python waits for its threads without end, and a plain function in one may hang: a supervisor would never start a
    failed replica again.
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
