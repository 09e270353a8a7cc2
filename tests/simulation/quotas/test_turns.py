"""Replicas that wait for more of a quota than a fair share of it: they take turns."""

from __future__ import annotations

from typing import Any

import anyio
import pytest
from tests.runtime.harness import Lab, run
from tests.simulation.quotas.quota_work import quick

from actonce.engine.context import Context


@pytest.mark.slow
@pytest.mark.parametrize(
    ("names", "amount", "within_s"),
    [
        ("ab", 10, 35.0),
        pytest.param("ab", 6, 35.0, marks=pytest.mark.soak),
        pytest.param("abc", 7, 35.0, marks=pytest.mark.soak),
        ("abc", 10, 35.0),
        ("abc", 4, 25.0),
    ],
)
def test_calls_above_a_fair_share_run(names: str, amount: int, within_s: float) -> None:
    """Twelve calls, windows of two seconds: one at a time takes 24 s, and a moment for each turn."""
    work = quick(10, 2.0)

    async def do(ctx: Context, payload: Any) -> str:
        async with ctx.quota("llm", requests=amount):
            return "had it"

    async def scenario() -> None:
        lab = Lab(work.agent, names)
        await lab.form()
        work.do = do
        await anyio.sleep(3.0)
        for index in range(12):
            lab.put("do", key=f"w{index}")
        assert await lab.until(lambda: not any(engine.claims.open for engine in lab.live()), within_s)

    run(scenario)


def test_a_single_right_goes_round() -> None:
    work = quick(1, 2.0)

    async def do(ctx: Context, payload: Any) -> None:
        for _ in range(30):
            async with ctx.quota("llm"):
                pass

    async def scenario() -> None:
        lab = Lab(work.agent, "ab")
        await lab.form()
        work.do = do
        for index in range(12):
            lab.put("do", key=f"w{index}")
        await anyio.sleep(60.0)
        taken = [engine.quotas.resource_states["llm/requests"].permits.taken for engine in lab.live()]
        assert sum(taken) >= 27, taken
        assert min(taken) >= 7, taken

    run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("names", ["ab", "abc"])
def test_of_calls_that_began_at_one_moment_one_goes_first(names: str) -> None:
    """What another replica says of its wait comes a moment late: each would hold its own for the longest."""
    work = quick(10, 2.0)

    async def do(ctx: Context, payload: Any) -> None:
        await anyio.sleep(10.0 - anyio.current_time())
        async with ctx.quota("llm", requests=10):
            pass

    async def scenario() -> None:
        lab = Lab(work.agent, names)
        await lab.form()
        work.do = do
        for index in range(8):
            lab.put("do", key=f"w{index}")
        await anyio.sleep(10.0 - anyio.current_time())
        assert all(engine.executor.running for engine in lab.live())
        assert await lab.until(lambda: not any(engine.claims.open for engine in lab.live()), 25.0)

    run(scenario)
