"""Cancelling a task cancels its children, also those that wait outside RAM."""

import asyncio

import pytest
from tests.runtime.harness import run
from tests.simulation.waits.waiting import ARCHIVING, DAY_S, Desk, are_dormant, compact, put_to_disk

from actonce import NonRetryable, WrongState
from actonce.core.settings import KEY_BYTES_MAX
from actonce.core.world import nothing
from actonce.facade.commands import Commands
from actonce.tasks import cancellations
from actonce.tasks.cancellations import Cancellations
from actonce.tasks.children import child_key
from actonce_crdt import OLDEST_VERSION


def declare(agent):
    @agent.task("charge")
    async def charge(ctx, name):
        await ctx.sleep("1d")
        await ctx.post("room", name)

    @agent.task("order")
    async def order(ctx, plan):
        for name, terms in plan["children"].items():
            await ctx.spawn("charge", name[:20], key=name, **terms)
        if "below" in plan:
            await ctx.spawn("order", plan["below"], key="below")
        if plan.get("ends") == "badly":
            raise NonRetryable("out of stock")
        if "ends" not in plan:
            await ctx.sleep("10d")

    @agent.on_failure("order")
    async def refund(ctx, failure):
        if failure.payload.get("refunds"):
            await ctx.spawn("charge", "refund")


def child(name, parent="order/k"):
    return f"charge/{child_key(parent, name)}"


async def open_desk(names="ab", **options):
    return await Desk(declare, names=names, settings=ARCHIVING, **options).form()


async def posted_after_a_week(desk):
    await asyncio.sleep(3)
    for _ in range(3):
        desk.skip_time(2 * DAY_S)
        await asyncio.sleep(5)
    await desk.check()
    return sorted(desk.bodies())


@pytest.mark.parametrize(
    ("plan", "posted"),
    [
        ({"children": {"plain": {}}}, []),
        ({"children": {"turn": {"conversation": "ada"}}}, []),
        ({"children": {}, "below": {"children": {"grandchild": {}}}}, []),
        ({"children": {"detached": {"cancel_with_parent": False}}}, ["detached"]),
        ({"children": {"reminder": {"delay": "1d"}}}, ["reminder"]),
        ({"children": {"reminder": {"delay": "1d", "cancel_with_parent": True}}}, []),
        ({"children": {"plain": {}}, "refunds": True}, ["refund"]),
        ({"children": {"handed over": {}}, "ends": "well"}, ["handed over"]),
        ({"children": {"survivor": {}}, "ends": "badly"}, ["survivor"]),
        ({"children": {}, "below": {"children": {"handed over": {}}, "ends": "well"}}, ["handed over"]),
    ],
)
def test_which_children_end_with_a_cancelled_order(plan, posted):
    async def scenario():
        desk = await open_desk()
        desk.put("order", plan)
        await put_to_disk(desk, *map(child, plan["children"]))
        desk.cancel("b", "order/k")
        assert await posted_after_a_week(desk) == posted

    run(scenario)


def test_dropping_a_failed_order_and_cancelling_a_namesake_leave_its_children_alone():
    async def scenario():
        desk = await open_desk()
        desk.put("order", {"children": {"of k": {}}, "ends": "badly"})
        desk.put("order", {"children": {"of k1": {}}}, key="k1")
        desk.put("order", {"children": {"of k10": {}}, "ends": "well"}, key="k10")
        await put_to_disk(desk, child("of k"), child("of k1", "order/k1"), child("of k10", "order/k10"))
        Commands(desk.engine("a")).drop("order/k", nothing)
        desk.cancel("a", "order/k1")
        assert await posted_after_a_week(desk) == ["of k", "of k10"]

    run(scenario)


def test_children_with_shortened_ids_are_cancelled_at_once():
    async def scenario():
        desk = await open_desk()
        names = ["s" * 100, "l" * (KEY_BYTES_MAX - 1)]
        parent = desk.put("order", {"children": {name: {} for name in names}}, key="k" * (KEY_BYTES_MAX - 50))
        shortened, hashed = (child(name, parent) for name in names)
        await put_to_disk(desk, parent, shortened)
        assert not are_dormant(desk, hashed)
        desk.cancel("a", parent)
        assert await desk.outcome(shortened) == await desk.outcome(hashed) == "it was cancelled"

    run(scenario)


async def open_after_a_crash_during_the_search():
    desk = await open_desk()
    names = [str(number) for number in range(40)]
    desk.put("order", {"children": {name: {} for name in names}})
    await asyncio.sleep(3)
    await put_to_disk(desk, *map(child, names))
    desk.cancel("a", "order/k")
    await desk.outcome("order/k")
    await compact(desk)
    assert are_dormant(desk, child("9"))
    await desk.restart_all()
    await asyncio.sleep(20)
    return sum(desk.engine("a").ledger.task(child(name)).done is None for name in names)


def test_a_start_goes_on_cancelling_the_children(monkeypatch):
    monkeypatch.setattr(cancellations, "SEARCHED_PER_TICK", 1)
    assert run(open_after_a_crash_during_the_search) == 0


def test_a_parent_that_is_archived_before_its_children_are_cancelled_is_caught(bug_patch, monkeypatch):
    monkeypatch.setattr(cancellations, "SEARCHED_PER_TICK", 1)
    bug_patch.setattr(Cancellations, "is_pending", lambda self, task: False)
    assert run(open_after_a_crash_during_the_search) > 0


@pytest.mark.modes(guard="available")
def test_a_child_that_only_the_other_side_of_a_partition_knew_is_cancelled():
    async def scenario():
        desk = await open_desk(guard="available")
        desk.isolate("a")
        await asyncio.sleep(10)
        desk.submit("a", "order", {"children": {}}, "k")
        desk.submit("b", "order", {"children": {"plain": {}}}, "k")
        await asyncio.sleep(2)
        desk.cancel("a", "order/k")
        await asyncio.sleep(40)
        await compact(desk)
        assert child("plain") in desk.engine("b").ledger.dormant
        desk.heal()
        assert await desk.outcome(child("plain")) == "it was cancelled"

    run(scenario)


def test_a_stored_child_keeps_its_setting_when_its_parent_replays_the_spawn():
    """The first code passes what used to be the default."""
    terms = {"cancel_with_parent": False}

    def declare_replaying(agent):
        declare(agent)

        @agent.task("old")
        async def old(ctx, _):
            await ctx.spawn("charge", "stored", **terms)
            await ctx.sleep("1h")
            await ctx.spawn("charge", "new", **terms)
            await ctx.sleep("10d")

    async def scenario():
        desk = await Desk(declare_replaying, names="a", settings=ARCHIVING, version=OLDEST_VERSION).form()
        await put_to_disk(desk, desk.put("old"))
        terms.clear()
        desk.nodes["a"].version += 1
        await desk.restart_all()
        desk.skip_time(7200)
        await desk.sure(lambda: desk.engine("a").ledger.task(child("#2", "old/k")).task)
        desk.cancel("a", "old/k")
        assert await posted_after_a_week(desk) == ["stored"]

    run(scenario)


@pytest.mark.parametrize(("command", "posted"), [("retry", ["plain"]), ("drop", [])])
def test_the_retry_of_a_cancelled_order_waits_for_a_decision_on_its_child(command, posted):
    async def scenario():
        desk = await open_desk()
        desk.put("order", {"children": {"plain": {}, "unwanted": {}}})
        await put_to_disk(desk, child("plain"), child("unwanted"))
        desk.cancel("a", child("unwanted"))
        await desk.outcome(child("unwanted"))
        desk.cancel("a", "order/k")
        await desk.outcome(child("plain"))
        await asyncio.sleep(1)
        commands = Commands(desk.engine("a"))
        with pytest.raises(WrongState, match=r"child 'charge/order/k>plain'.*--accept-differences"):
            commands.retry("order/k", nothing)
        getattr(commands, command)(child("plain"), nothing)
        commands.retry("order/k", nothing)
        await asyncio.sleep(3)
        desk.skip_time(10 * DAY_S)
        assert (await desk.outcome("order/k"), await posted_after_a_week(desk)) == (None, posted)

    run(scenario)
