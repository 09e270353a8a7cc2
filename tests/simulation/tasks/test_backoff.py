"""The time of the next attempt, which a dead replica wrote down, holds for its survivors too."""

from __future__ import annotations

import dataclasses
from functools import partial

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.core.settings import LAN
from actonce.engine.context import Context
from actonce.tasks.poison.deaths import DEATHS_MAX
from actonce_crdt import Json, unpack_value

SLOW = dataclasses.replace(LAN, retry_wait_s=20.0, retry_wait_max_s=20.0)


async def killed_with_a_retry_ahead(seed: int, began: list[float]) -> tuple[Lab, str, float]:
    """The mesh, who was killed, and when its task was to be tried again."""
    agent = new_agent("kevin")

    @agent.task("fails", retries=1)
    async def fails(ctx: Context, payload: Json) -> None:
        began.append(lab.loop.time())
        raise ValueError("not yet")

    lab = Lab(agent, "abcd", SLOW, seed)
    engine = await lab.form()
    lab.put("fails")
    await lab.sure(lambda: "fails/k" in engine.ledger.state.tasks and lab.state("fails/k").tries is not None)
    await lab.sure(lab.converged)
    state = lab.state("fails/k")
    assert state.tries is not None
    assert state.claim is not None
    wait_s = state.tries.retry_at_ms / 1000 - lab.world(state.claim.author).wall()
    due = lab.loop.time() + wait_s
    lab.kill(state.claim.author)
    await anyio.sleep(min(2.0, wait_s / 2))
    return lab, state.claim.author, due


@pytest.mark.seeds(quick=[1], soak=range(2, 5))
@pytest.mark.draws_modes
def test_a_survivor_waits_for_the_time_of_the_next_attempt(seed: int) -> None:
    async def scenario() -> None:
        began = list[float]()
        lab, dead, due = await killed_with_a_retry_ahead(seed, began)
        lab.start(dead)  # it says something: the others look at all open tasks again
        await lab.sure(lambda: len(began) == 2)
        assert -0.2 < began[1] - max(due, began[0]) < 3.0

    run(scenario)


def test_what_was_called_off_meanwhile_does_not_wait() -> None:
    async def scenario() -> None:
        lab, _, due = await killed_with_a_retry_ahead(1, list[float]())
        survivor = lab.live()[0]
        said = list[str]()
        survivor.commands.cancel("fails/k", said.append)
        await lab.sure(lambda: survivor.ledger.state.tasks["fails/k"].done is not None)
        assert lab.loop.time() < due - 0.5

    run(scenario)


def test_a_task_that_waits_for_its_next_attempt_did_not_end_its_process() -> None:
    async def scenario() -> None:
        agent = new_agent("kevin")

        @agent.task("fails", retries=DEATHS_MAX)
        async def fails(ctx: Context, payload: Json) -> None:
            if ctx.attempt <= DEATHS_MAX:
                raise ValueError("not yet")

        def waits_after(attempt: int) -> bool:
            ledger = lab.engine("a").ledger
            tries = ledger.task("fails/k").tries
            return tries is not None and tries.attempt == attempt and ledger.durable_clock == ledger.next_clock

        lab = Lab(agent, settings=SLOW)
        await lab.form()
        lab.put("fails")
        for attempt in range(1, DEATHS_MAX + 1):
            await lab.sure(partial(waits_after, attempt))
            lab.kill("a")
            lab.start("a")
        await lab.sure(lambda: lab.engine("a").ledger.task("fails/k").done is not None)
        done = lab.state("fails/k").done
        assert done is not None
        assert done.ok, unpack_value(done.result)

    run(scenario)
