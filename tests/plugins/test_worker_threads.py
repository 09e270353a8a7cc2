"""A late thread does not change a simulation."""

import threading

import anyio
import anyio.to_thread
from tests.runtime.harness import run


def test_no_virtual_time_passes_during_a_call_in_a_worker_thread():
    async def scenario():
        async with anyio.create_task_group() as group:
            group.start_soon(anyio.sleep, 3600)
            await anyio.to_thread.run_sync(threading.Event().wait, 0.02)
            group.cancel_scope.cancel()
            return anyio.current_time()

    assert run(scenario) == 0
