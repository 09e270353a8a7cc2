"""Every replica tells an operator why an effect is in doubt, how to avoid that, and whether it needs an answer."""

import asyncio

import pytest
from tests.agents import new_agent
from tests.runtime.harness import run
from tests.simulation.cells.deployment import AGENT
from tests.simulation.tasks import bulk

from actonce import Effect
from actonce.client.session import RouteCall
from actonce.facade.status import effects
from actonce.features.effects.function_sink import ATOMIC_HINT
from actonce.features.effects.pausing import ASSUMED_LAG


class Shop(bulk.Shop):
    def _agent(self, world, feed):
        agent = new_agent(AGENT)

        async def charge(has_lookup):
            raise (TimeoutError if has_lookup else ConnectionRefusedError)("no answer " * 1000)

        async def find(key):
            return None

        @agent.task("buy")
        async def buy(ctx, has_lookup):
            await ctx.effect(Effect("charge", lookup=find if has_lookup else None, timeout=1), charge, has_lookup)

        @agent.task("connect")
        async def connect(ctx, _):
            await ctx.effect("connect", object)

        return agent


async def started(kind, payload):
    shop = Shop()
    await shop.add("home", "ab")
    task = (await shop.client().submit(kind, payload)).id
    await asyncio.sleep(10)
    return shop, task


@pytest.mark.parametrize(
    ("has_lookup", "cure"),
    [(False, ATOMIC_HINT.format("atomic=True")), (True, ASSUMED_LAG)],
    ids=["bare", "lookup"],
)
def test_the_cure_is_shown_whole_behind_a_long_error_at_every_replica(has_lookup, cure):
    async def scenario():
        shop, task = await started("buy", has_lookup)
        for name in "ab":
            client = shop.client(name)
            [doubt] = await shop.backend(name).call(RouteCall(path="/doubts"))
            [warning] = [text for text in (await client.status())["degraded"] if "in doubt" in text]
            [row] = await client.tasks()
            waits = (await client.explain(task))["waits"]
            assert all(text.endswith(cure) for text in (doubt["error"], warning, row["waits"], waits))
            for text in (doubt["waits"], row["waits"], waits):
                assert ("needs no answer" in text, "doubts resolve" in text) == (has_lookup, not has_lookup)

    run(scenario)


@pytest.mark.parametrize("why", ["its task has ended", "it has outlasted the lag"])
def test_a_doubt_that_no_resend_will_resolve_asks_for_an_answer(why, monkeypatch):
    async def scenario():
        shop, task = await started("buy", True)
        if why == "its task has ended":
            await shop.client().cancel(task)
        else:
            monkeypatch.setattr(effects, "LOOKUP_WAIT_S_MAX", 5)
        [doubt] = await shop.client().doubts()
        assert "doubts resolve" in doubt["waits"]

    run(scenario)


def test_a_result_that_cannot_be_stored_is_not_listed_as_null():
    async def scenario():
        shop, _ = await started("connect", None)
        [post] = await shop.backend().call(RouteCall(path="/posts"))
        assert list(post["receipt"]) == ["$unknown"]

    run(scenario)
