"""A submission that waits gets its outcome from any cell, and keeps its acceptance whatever happens to that cell."""

import asyncio

import anyio
import pytest
from tests.agents import new_agent
from tests.simulation.cells.deployment import AGENT
from tests.simulation.cells.two_cells import TwoCells

from actonce.core.cells import slot_of
from actonce.sim.cluster import simulate

ACCEPTED = {"task": "parcel/1", "new": True}
PEOPLE = [f"p{number}" for number in range(100)]
HERE = next(person for person in PEOPLE if slot_of(f"parcel/{person}") < 120)
AWAY = next(person for person in PEOPLE if slot_of(f"parcel/{person}") > 130)
"""The split moves this conversation to the second cell."""


def make_agent(world, feed):
    agent = new_agent(AGENT)

    @agent.task("parcel")
    async def parcel(ctx, order):
        await ctx.sleep(order["takes_s"])
        return "x" * order["size"]

    return agent


def run(scenario, *, split=True):
    async def main():
        shop = await TwoCells(make_agent).begin(split=split)
        with anyio.fail_after(300):
            await scenario(shop)
        assert shop.failures == []

    simulate(main)


async def begin_wait(shop, *, takes_s, wait_s):
    body = {"kind": "parcel", "key": "1", "payload": {"takes_s": takes_s, "size": 1}, "conversation": AWAY}
    waiting = asyncio.create_task(shop.http("a", f"POST /submit?wait={wait_s}", body))
    await anyio.sleep(1)
    assert not waiting.done()
    return waiting


@pytest.mark.parametrize("size", [10, 500_000], ids=["small", "streamed"])
def test_the_outcome_comes_from_either_cell(size):
    async def scenario(shop):
        for person in (HERE, AWAY):
            order = {"takes_s": 1, "size": size}
            body = {"kind": "parcel", "payload": order, "conversation": person, "attributes": {"to": "Oslo"}}
            assert (await shop.http("a", "POST /submit?wait=soon", body)).status == 400
            answer = await shop.http("a", "POST /submit?wait=10", body)
            assert answer.status == 202
            assert answer.json == {"task": answer.json["task"], "new": True, "ok": True, "result": "x" * size}

    run(scenario)


def test_the_acceptance_outlasts_the_cell_that_gave_it():
    async def scenario(shop):
        waiting = await begin_wait(shop, takes_s=5, wait_s=30)
        for name in "de":
            shop.two.kill(name)
        answer = await waiting
        assert (answer.status, answer.json) == (202, ACCEPTED)

    run(scenario)


@pytest.mark.parametrize(("takes_s", "outcome"), [(3600, {}), (20, {"ok": True, "result": "x"})])
def test_a_task_that_moves_during_the_wait_is_still_new(takes_s, outcome):
    async def scenario(shop):
        waiting = await begin_wait(shop, takes_s=takes_s, wait_s=40)
        await shop.split()
        assert not waiting.done()
        answer = await waiting
        assert (answer.status, answer.json) == (202, ACCEPTED | outcome)

    run(scenario, split=False)
