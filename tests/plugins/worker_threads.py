"""A plugin that stops a simulation's clock while a call runs in one of anyio's worker threads.

A sync sink runs in such a thread, and so does the adapters' check for a sync handler. Virtual time would go on
meanwhile, at hundreds of seconds in each real one, so a thread that a busy machine starts late would change the run.
"""

import asyncio
import selectors
import time

import anyio.to_thread
import pytest

from actonce.sim import loop as virtual

PATIENCE_S = 2.0
"""After this real time, a call is taken to wait for something in the simulation, and the clock goes on."""


def pytest_configure(config):
    run_sync = anyio.to_thread.run_sync
    select = virtual._Selector.select

    async def run_and_hold_the_clock(*args, **options):
        loop = asyncio.get_running_loop()
        if not isinstance(loop, virtual.VirtualLoop):
            return await run_sync(*args, **options)
        deadlines = vars(loop).setdefault("thread_deadlines", [])
        deadline = time.monotonic() + PATIENCE_S
        deadlines.append(deadline)
        try:
            return await run_sync(*args, **options)
        finally:
            deadlines.remove(deadline)

    def select_after_threads(self, timeout=None):
        deadlines = getattr(self.loop, "thread_deadlines", None)
        if deadlines and timeout != 0 and (left_s := deadlines[-1] - time.monotonic()) > 0:
            return selectors.DefaultSelector.select(self, left_s)  # a thread that calls the loop ends this wait
        return select(self, timeout)

    patch = pytest.MonkeyPatch()
    patch.setattr(anyio.to_thread, "run_sync", run_and_hold_the_clock)
    patch.setattr(virtual._Selector, "select", select_after_threads)
    config.add_cleanup(patch.undo)
