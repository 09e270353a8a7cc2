"""What readers see of a task's attributes, through replays, retries and deploys, and the limits of those."""

import asyncio
from enum import Enum
from uuid import UUID

import pytest
from tests.agents import new_agent

from actonce import NonRetryable, PayloadInvalid, PayloadTooLarge, TaskFailed
from actonce.features.attributes.service import AttributeLog
from actonce.features.attributes.settings import AttributeSettings
from actonce.testing import Harness, explore


def shop(handler, **options):
    agent = new_agent("shop")
    agent.task("order", **options)(handler)

    @agent.task("parcel")
    async def parcel(ctx, _):
        return "sent"

    return agent


async def nothing():
    return None


async def show(ctx, values):
    ctx.set_attributes(**values)


def test_attributes_are_visible_while_a_task_works_and_waits_and_after_its_end():
    async def order(ctx, is_in_stock):
        async def pack():
            for percent in (10, 40):
                ctx.set_attributes(percent=percent)
                await asyncio.sleep(5)

        ctx.set_attributes(stage="packing")
        await ctx.step("pack", pack)
        if not is_in_stock:
            ctx.set_attributes(stage="sold out")
            raise NonRetryable("sold out")
        ctx.set_attributes(stage="at the ramp", ramp=3)
        await ctx.wait_for("collected")
        ctx.set_attributes(stage="shipped", ramp=None, customer=None)

    with Harness(shop(order)) as bot:
        task = bot.submit("order", True, attributes={"customer": "acme"}, run=False)
        seen = [task.attributes()]
        bot.at("during step pack", lambda: seen.append(task.attributes()))
        bot.skip("1m")
        assert seen == [{"customer": "acme"}, {"customer": "acme", "stage": "packing", "percent": 40}]
        assert task.attributes() == {"customer": "acme", "stage": "at the ramp", "percent": 40, "ramp": 3}
        task.signal("collected")
        failed, cancelled = bot.submit("order", False), bot.submit("order", True)
        bot.skip("1m")
        cancelled.cancel()
        bot.skip("1h")
        bot.crash()
        assert task.attributes() == {"stage": "shipped", "percent": 40}
        assert failed.attributes() == {"stage": "sold out", "percent": 40}
        assert cancelled.attributes()["stage"] == "at the ramp"


async def a_step(ctx):
    await ctx.step("work", nothing)


async def a_gather(ctx):
    await ctx.gather(await ctx.spawn("parcel", None))


async def a_spawn(ctx):
    await ctx.spawn("parcel", None)


async def an_effect(ctx):
    await ctx.effect("charge", nothing)


async def a_sleep(ctx):
    await ctx.sleep("10m")


async def a_draw(ctx):
    await ctx.uuid()


async def a_caught_error(ctx):
    async def fail():
        raise ValueError("no")

    with pytest.raises(ValueError, match="no"):
        await ctx.step("work", fail)


async def parallel_steps(ctx):
    await asyncio.gather(ctx.step("slow", asyncio.sleep, 2), ctx.step("quick", asyncio.sleep, 1))


async def a_race_with_a_child(ctx):
    await ctx.first(sent=ctx.gather(await ctx.spawn("parcel", None)), late=ctx.sleep("1h"))


OPERATIONS = (
    a_step,
    a_gather,
    a_spawn,
    an_effect,
    a_sleep,
    a_draw,
    a_caught_error,
    parallel_steps,
    a_race_with_a_child,
)


def percent_after_replays(operation):
    async def order(ctx, _):
        ctx.set_attributes(percent=0)
        await operation(ctx)
        await ctx.step("load", show, ctx, {"percent": 100, "rows": 7})
        await ctx.wait_for("checked")
        await ctx.wait_for("closed")

    with Harness(shop(order)) as bot:
        task = bot.submit("order")
        seen = []
        for signal in ("checked", "closed"):
            bot.skip("1h")
            task.signal(signal)
            seen.append(task.attributes())
        assert task.state == "done"
        return seen


@pytest.mark.parametrize("operation", OPERATIONS, ids=lambda operation: operation.__name__)
def test_a_replay_keeps_what_a_finished_step_has_set_after_any_operation(operation):
    assert percent_after_replays(operation) == [{"percent": 100, "rows": 7}] * 2


def test_a_replay_whose_values_always_count_is_caught(bug_patch):
    bug_patch.setattr(AttributeSettings, "_replaces", lambda *_, **__: True)
    assert percent_after_replays(a_step)[0]["percent"] == 0


def test_a_step_that_sets_the_stored_value_again_moves_its_place():
    async def order(ctx, _):
        await ctx.step("idle", show, ctx, {"busy": False})
        ctx.set_attributes(busy=True)  # it comes too soon after the last write to be stored
        await ctx.step("work", show, ctx, {"busy": False})
        await ctx.wait_for("closed")

    with Harness(shop(order)) as bot:
        task = bot.submit("order")
        bot.skip("1h")
        task.signal("closed")
        assert task.attributes() == {"busy": False}


@pytest.mark.slow
def test_progress_never_runs_backwards_whichever_fault_strikes():
    async def order(ctx, _):
        ctx.set_attributes(percent=0)
        for part in (1, 2):
            await ctx.step("load", asyncio.sleep, 3)
            ctx.set_attributes(percent=25 * part)
        await ctx.wait_for("checked")
        await ctx.step("index", asyncio.sleep, 3)
        ctx.set_attributes(percent=100)

    def scenario(bot):
        task = bot.submit("order", key=1, run=False)
        seen = []
        for point in ("load", "load#2", "index"):
            for moment in ("before", "during"):
                bot.at(f"{moment} step {point}", lambda: seen.append(task.attributes().get("percent", 0)))
        bot.skip("1h")
        task.signal("checked")
        task.result(within="1h")
        seen.append(task.attributes()["percent"])
        assert seen == sorted(seen)
        assert seen[-2:] == [50, 100]

    explore(shop(order), scenario, faults=["crash"])


@pytest.mark.parametrize("retries", [0, 1], ids=["an operator's retry", "an automatic retry"])
def test_a_task_that_succeeds_keeps_nothing_of_its_failed_attempt(retries):
    failures = [OSError("down")]

    async def charge():
        if failures:
            raise failures.pop()

    async def order(ctx, _):
        ctx.set_attributes(stage="paying")
        try:
            await ctx.step("charge", charge)
        except OSError as error:
            ctx.set_attributes(stage="failed", error=str(error))
            raise

    with Harness(shop(order, retries=retries)) as bot:
        task = bot.submit("order")
        if not retries:
            assert task.attributes() == {"stage": "failed", "error": "down"}
            task.retry()
        task.result(within="1h")
        assert task.attributes() == {"stage": "paying"}


def test_a_step_that_runs_again_shows_its_last_value_even_if_it_has_set_fewer():
    runs = [range(1, 10), [100]]

    async def order(ctx, _):
        async def load():
            for percent in runs.pop(0):
                ctx.set_attributes(percent=percent)
            if runs:
                raise OSError("down")

        await ctx.step("load", load)

    with Harness(shop(order)) as bot:
        task = bot.submit("order")
        task.result(within="1h")
        assert task.attributes() == {"percent": 100}


def test_a_deploy_adds_attributes_to_an_open_task_and_removes_them_again():
    payments = []

    def release(shows):
        async def pay(number):
            payments.append(number)

        async def order(ctx, number):
            def stage(name):
                if shows:
                    ctx.set_attributes(stage=name)

            stage("paying")
            await ctx.effect("charge", pay, number)
            stage("packing")
            await ctx.wait_for("packed")
            stage("on its way")
            await ctx.wait_for("delivered")
            stage("delivered")

        return shop(order)

    with Harness(release(shows=False)) as bot:
        task = bot.submit("order", 1)
        bot.deploy(release(shows=True))
        task.signal("packed")
        assert task.attributes() == {"stage": "on its way"}
        bot.deploy(release(shows=False))
        task.signal("delivered")
        assert (task.state, task.attributes(), payments) == ("done", {"stage": "on its way"}, [1])


def test_many_updates_are_stored_once_a_second(monkeypatch):
    async def order(ctx, _):
        for row in range(1, 1_001):
            ctx.set_attributes(rows=row)
            await asyncio.sleep(0.01)

    writes = []
    write = AttributeLog._write
    monkeypatch.setattr(AttributeLog, "_write", lambda *given, **named: writes.append(write(*given, **named)))
    with Harness(shop(order)) as bot:
        task = bot.submit("order")
        task.result(within="1m")
        assert task.attributes() == {"rows": 1_000}
    assert 10 <= len(writes) <= 12


def test_a_sync_handler_sets_attributes_of_every_type():
    class Stage(Enum):
        SENT = "sent"

    def order(ctx, _):
        ctx.set_attributes(stage=Stage.SENT, is_paid=False, total=19.5, count=2, id=UUID(int=1), note="ü\n<b>")
        ctx.spawn("parcel", None, attributes={"depot": 7})

    with Harness(shop(order)) as bot:
        shown = bot.submit("order").attributes()
        assert shown == {
            "stage": "sent",
            "is_paid": False,
            "total": 19.5,
            "count": 2,
            "id": str(UUID(int=1)),
            "note": "ü\n<b>",
        }
        assert [task.attributes() for task in bot.tasks("parcel")] == [{"depot": 7}]


# Limits

BAD_ATTRIBUTES = [
    ({"items": ["a"]}, PayloadInvalid, "use text"),
    ({"ratio": float("nan")}, PayloadInvalid, "finite"),
    ({"note": "\ud800"}, PayloadInvalid, "surrogate"),
    ({"a b": 1}, PayloadInvalid, "letters"),
    ({"note": "ü" * 129}, PayloadTooLarge, "the limit is 256 bytes"),
    ({"n" * 65: 1}, PayloadTooLarge, "the limit is 64 characters"),
    ({"count": 2**63}, PayloadTooLarge, "the limit is 63 bits"),
    ({f"n{number}": 1 for number in range(33)}, PayloadTooLarge, "the limit is 32 attributes"),
]


def test_bad_attributes_are_refused_whole():
    async def order(ctx, _):
        ctx.set_attributes(stage="open")
        for values, error, words in BAD_ATTRIBUTES:
            with pytest.raises(error, match=words):
                ctx.set_attributes(stage="changed", **values)
            with pytest.raises(error, match=words):
                await ctx.spawn("parcel", None, attributes=values)

    with Harness(shop(order)) as bot:
        for values, error, words in BAD_ATTRIBUTES:
            with pytest.raises(error, match=words):
                bot.submit("order", attributes=values)
        task = bot.submit("order")
        task.result()
        assert task.attributes() == {"stage": "open"}
        assert [found.id for found in bot.tasks()] == [task.id]


def test_the_limit_counts_what_readers_see_also_in_a_replay():
    def numbered(name, value):
        return {f"{name}{number}": value for number in range(31)}

    async def order(ctx, _):
        ctx.set_attributes(**numbered("old", 1))
        with pytest.raises(PayloadTooLarge, match="33 attributes"):
            ctx.set_attributes(extra=1)
        await ctx.step("remove", show, ctx, numbered("old", None))
        ctx.set_attributes(**numbered("new", 1))
        await ctx.wait_for("closed")

    with Harness(shop(order)) as bot:
        task = bot.submit("order", attributes={"customer": "acme"})
        bot.skip("1h")
        task.signal("closed")
        task.result()
        assert task.attributes() == {"customer": "acme"} | numbered("new", 1)


def test_removed_names_have_a_limit_too():
    async def order(ctx, _):
        for number in range(200):
            ctx.set_attributes(**{f"item{number}": 1, f"item{max(number - 1, 0)}": None})

    with Harness(shop(order, retries=0)) as bot:
        task = bot.submit("order")
        with pytest.raises(TaskFailed, match="the limit is 128 names"):
            task.result()
        assert task.attributes() == {"item127": 1}


def test_tasks_are_found_by_their_current_attributes():
    async def order(ctx, _):
        ctx.set_attributes(stage="packing")
        await ctx.wait_for("packed")
        ctx.set_attributes(stage="shipped", depot=7)

    with Harness(shop(order)) as bot:

        def found(**where):
            return [task.id for task in bot.tasks(where=where)]

        for key, customer in ((1, "acme"), (2, "acme"), (3, "bolt"), (3, "acme")):
            bot.submit("order", key=key, attributes={"customer": customer})
        bot.task("order/1").signal("packed")
        assert found(customer="acme") == ["order/1", "order/2"]
        assert found(customer="acme", stage="packing") == ["order/2"]
        assert found(depot=7) == found(depot="7") == found(depot=7.0) == ["order/1"]
        assert found(customer="acm") == found(colour="red") == []
        for unset in ({}, {"customer": None}):
            with pytest.raises(PayloadInvalid):
                bot.tasks(where=unset)
