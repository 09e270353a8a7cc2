"""The failover benchmark, without the cases that wait for a timeout."""

import pytest
from benchmarks.failover.measure import started

from actonce.lab.bench.pool import WorkerFailed


@pytest.mark.slow
@pytest.mark.soak
@pytest.mark.anyio
async def test_interrupted_orders_end_and_a_doubled_one_fails_the_run():
    cases = ["step", "declared", "found"]
    async with started() as shop:
        assert list(await shop.interrupt(cases, silent=False)) == cases
        (shop.folder / "doubled").write_text("an earlier key\n")
        with pytest.raises(WorkerFailed, match="performed 2 times"):
            await shop.order("found", "doubled")
