"""The rules of `test_races.py` and `test_copies.py` hold with `executor="process"`."""

import pytest
from tests.runtime.features.memory.worker_agent import agent

from actonce import Replica, TaskFailed

pytestmark = [pytest.mark.slow, pytest.mark.anyio]
WAIT_S = 90


@pytest.fixture
async def result_of(tmp_path):
    async def result_of(kind, **terms):
        task = await replica.submit(kind, None, **terms)
        return await task.result(WAIT_S)

    async with Replica(agent, name="a", data=tmp_path / "data", listen="127.0.0.1:0", new=True) as replica:
        await result_of("fill")
        yield result_of


async def test_a_race_is_refused_unless_it_is_ruled_out(result_of):
    for kind in ("deposit", "deposit-through-step"):
        with pytest.raises(TaskFailed, match=r"'balance' is overwritten .* concurrency=1"):
            await result_of(kind)
    with pytest.raises(TaskFailed, match=r"an item of 'vouchers' is taken .* conversation="):
        await result_of("take")
    assert await result_of("lone-deposit") == 1
    assert await result_of("take", conversation="desk") == "A"
    assert await result_of("cache") == 2


async def test_a_changed_copy_must_be_passed_on(result_of):
    for kind in ("drop", "drop-sync"):
        with pytest.raises(TaskFailed, match=r"has changed 'cart' .* Assign the changed value"):
            await result_of(kind)
    assert await result_of("pass-on") == [2, ["tea", "jam"], ["tea", "gift"]]
