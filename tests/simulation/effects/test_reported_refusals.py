"""A refused effect is shown as "refused", and as a doubt nowhere. One whose error proves nothing stays a doubt."""

import asyncio
from collections import Counter

import pytest
from tests.agents import new_agent
from tests.runtime.harness import run
from tests.simulation.cells.deployment import AGENT
from tests.simulation.tasks import bulk

from actonce import Effect, NonRetryable, SinkRefused, WrongState
from actonce.client.session import RouteCall
from actonce.facade.commands import Commands
from actonce.features.effects import functions
from actonce.features.effects.refusals import Refusals
from actonce.features.steps.errors import pack_error


class CardDeclined(Exception):
    pass


ERRORS = {
    "declared": CardDeclined("expired"),
    "explicit": SinkRefused("expired", permanent=True),
    "unclear": TimeoutError("no answer"),
    "second request": ConnectionRefusedError("no route"),
}


class Shop(bulk.Shop):
    """While `is_down`, its charge raises the error that the order names. The order also says how the handler ends."""

    def _agent(self, world, feed):
        agent = new_agent(AGENT, on_doubt="skip")

        async def charge(error):
            if self.is_down:
                raise ERRORS[error]

        @agent.task("buy", retries=0)
        async def buy(ctx, order):
            try:
                await ctx.effect(Effect("charge", refusals=CardDeclined), charge, order["error"])
            except Exception:
                if order["then"] == "raise":
                    raise
            if order["then"] == "fail":
                raise NonRetryable("not paid")

        @agent.on_failure("buy")
        async def undo(ctx, failure):
            self.told += [effect.in_doubt for effect in failure.effects]

        agent.task("job")(lambda ctx, _: None)
        return agent

    async def get(self, path, **query):
        return await self.backend().call(RouteCall(path=path, query=query))

    async def archive(self, task):
        for _ in range(20):
            if task not in self.engine("a").ledger.state.tasks:
                return
            await self.fail(4, error=self.engine("a").world.new_id())
        raise AssertionError("it is not archived")

    async def sightings(self, task):
        """The states of the task's effect, and the places that show it as a doubt."""
        status = await self.get("/status")
        explained = await self.get(f"/explain/{task}")
        [post] = await self.get("/posts")
        states = {post["state"], *(+Counter(status["effects"]))}
        states.update(state for row in await self.get("/dead") for state in row["not_posted"].values())
        assert await self.get("/posts", state=post["state"]) == [post]
        events = (await self.get(f"/timeline/{task}"))["events"]
        places = {
            "status": status["doubts"],
            "doubts": await self.get("/doubts", all="1"),
            "report": (await self.get("/report"))["doubts"],
            "explain": "in-doubt" in str(explained["story"]),
            "timeline": any(event.get("resolution") == "skipped" for event in events),
            "hook": self.told,
        }
        return states, {place for place, shown in places.items() if shown}


async def bought(error, then):
    shop = Shop()
    shop.told = []
    await shop.add("home", "a")
    task = (await shop.client().submit("buy", {"error": error, "then": then})).id
    await asyncio.sleep(3)
    return shop, task


async def a_refusal(error="declared", then="fail"):
    shop, task = await bought(error, then)
    assert await shop.sightings(task) == ({"refused"}, set())
    await shop.archive(task)
    assert await shop.sightings(task) == ({"refused"}, set())
    with pytest.raises(WrongState, match="not in doubt: refused"):
        Commands(shop.engine("a")).resolve_doubt(f"{task}/charge#0", "posted", pytest.fail)


@pytest.mark.parametrize("then", ["return", "fail", "raise"])
@pytest.mark.parametrize("error", ["declared", "explicit"])
def test_a_refusal_is_a_doubt_nowhere_in_ram_or_in_the_archive(error, then):
    run(lambda: a_refusal(error, then))


def test_a_refusal_that_is_shown_as_skipped_is_caught(bug_patch):
    bug_patch.setattr(Refusals, "is_refused", lambda self, effect: False)
    with pytest.raises(AssertionError):
        run(a_refusal)


@pytest.mark.parametrize("error", ["unclear", "second request"])
def test_an_error_that_proves_nothing_stays_a_doubt(error):
    async def scenario():
        shop, task = await bought(error, "fail")
        everywhere = {"status", "doubts", "report", "explain", "timeline", "hook"}
        assert await shop.sightings(task) == ({"skipped"}, everywhere)
        await shop.archive(task)
        assert await shop.sightings(task) == ({"skipped"}, everywhere)

    run(scenario)


def test_a_refusal_leaves_no_doubt_after_a_retry_has_succeeded():
    async def scenario():
        shop, task = await bought("declared", "raise")
        await shop.archive(task)
        shop.is_down = False
        await shop.client().retry_tasks(kind="buy", accept_differences=True)
        await shop.client().result(task, 10)
        assert await shop.sightings(task) == ({"posted"}, set())

    run(scenario)


@pytest.mark.parametrize(("error", "state"), [("explicit", "refused"), ("unclear", "skipped")])
def test_an_unmarked_error_of_an_earlier_release_is_judged_by_its_class(error, state, monkeypatch):
    monkeypatch.setattr(functions, "pack_effect_error", lambda error, is_refusal: pack_error(error))

    async def scenario():
        shop, task = await bought(error, "fail")
        assert (await shop.sightings(task))[0] == {state}
        await shop.archive(task)
        assert [post["state"] for post in await shop.get("/posts")] == [state]

    run(scenario)
