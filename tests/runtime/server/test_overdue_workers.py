"""A task that waits for a real worker process is named in the status."""

import anyio
import pytest
from tests.runtime.server.workers import WAIT_S, hanging, start

from actonce.facade.status import overdue

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


async def test_a_task_that_waits_for_a_worker_process(tmp_path, monkeypatch):
    monkeypatch.setattr(overdue, "OVERDUE_S", 0.0)
    async with start(tmp_path, process_workers=1) as replica, hanging(replica, "hang") as first:
        await replica.submit("tree", 0, key="1")
        causes = []
        with anyio.fail_after(WAIT_S):
            while causes != [("tree/1", "worker_processes")]:
                causes = [(row["task"], row["cause"]) for row in (await replica.status())["overdue"]]
        await first.cancel()
