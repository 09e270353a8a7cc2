"""Replica a is cut off and b takes over. What a has done meanwhile reaches nobody, also after a second takeover."""

import asyncio
from dataclasses import replace

import pytest
from tests.runtime.harness import run
from tests.simulation.voters import Voters

from actonce.core.settings import LAN


def order(shipping_s=0):
    """Return a handler whose first run is cut off as it ships, and apologises."""

    async def handler(ctx, mesh):
        async def ship():
            if mesh.runs == ["a"]:
                mesh.isolate("a")
                raise ConnectionError
            await asyncio.sleep(shipping_s)

        await ctx.post("out", "reserved")
        await asyncio.sleep(0.1)
        try:
            await ctx.step("ship", ship)
        except ConnectionError:
            return "sorry"
        await ctx.post("out", "on its way")
        await ctx.wait_for("delivered")
        return "delivered"

    return handler


@pytest.mark.parametrize(
    ("shipping_s", "posts"), [(0, ["reserved", "on its way"]), (4, ["reserved"])], ids=["b has posted", "b has not"]
)
def test_a_second_takeover_does_not_publish_the_apology(shipping_s, posts):
    async def scenario():
        mesh = await Voters(order(shipping_s)).open()
        task = mesh.begin()
        await mesh.sure(lambda: "b" in mesh.runs and mesh.posts == posts)
        await mesh.rejoin()
        assert mesh.posts == posts
        mesh.kill("b")
        mesh.signal("c", task, "delivered")
        assert await mesh.result(task, "c") == "delivered"
        assert mesh.posts == ["reserved", "on its way"]

    run(scenario)


def test_confirmations_that_overtake_the_news_of_a_takeover_publish_nothing():
    async def scenario():
        mesh = await Voters(order()).open()
        task = mesh.begin()
        await mesh.sure(lambda: "on its way" in mesh.posts)
        told = mesh.ask(task, "a")
        with pytest.MonkeyPatch.context() as patch:
            for name in "bc":  # they store a's proposal, but are slow to send what a has missed
                patch.setattr(mesh.engine(name).gossip.transfer, "asked", lambda *_: None)
            mesh.drop_links("a")
            mesh.heal()
            await mesh.lapse(2)
        await mesh.rejoin()
        mesh.signal("b", task, "delivered")
        await mesh.sure(lambda: told)
        assert told == ["delivered"]

    run(scenario)


def test_an_inherited_attempt_still_counts_after_its_author_has_compacted_it():
    attempts = []

    async def flaky(ctx, mesh):
        attempts.append(ctx.attempt)
        if len(attempts) == 2:
            await asyncio.sleep(0.1)
            mesh.isolate("a")
        if "b" not in mesh.runs:
            raise ValueError("not yet")
        await ctx.wait_for("go")
        return ctx.attempt

    async def scenario():
        mesh = await Voters(flaky).open()
        mesh.settings = replace(LAN, compact_after_entries=4, archive_after_s=0.05)
        mesh.restart("a")  # only a compacts
        await mesh.lapse(2)
        task = mesh.begin()
        await mesh.sure(lambda: "b" in mesh.runs)
        assert attempts[-1] == 2
        inherited = mesh.state(task, "b").tries
        for number in range(30):  # a log is compacted when it has grown
            mesh.put("job", key=f"filler-{number}")
        await mesh.sure(lambda: inherited not in mesh.engine("a").ledger.state.entries_about(task).values(), 5)
        mesh.engine("a").gossip.archive_sync.take = lambda *_: None  # the others' archives would bring it back
        mesh.heal()
        await mesh.lapse(0.5)
        mesh.kill("b")
        mesh.signal("c", task, "go")
        assert await mesh.result(task, "c") == 2

    run(scenario)


def test_an_outcome_that_was_queued_at_the_takeover_gives_its_worker_slot_back():
    async def scenario():
        pair = asyncio.Barrier(2)

        async def edit_together(ctx, mesh):
            await pair.wait()
            if len(mesh.runs) == 2:
                mesh.isolate("a")
            ctx.memory.text("notes").append("x")  # the outcomes that edit one text are committed one by one
            return "edited"

        mesh = await Voters(edit_together, settings=replace(LAN, slots=2)).open()
        for _ in range(2):
            tasks = [mesh.begin(), mesh.begin()]
            assert [await mesh.result(task, "b") for task in tasks] == ["edited", "edited"]
            await mesh.rejoin()
        assert mesh.runs == ["a", "a", "b", "b", "a", "a"]

    run(scenario)
