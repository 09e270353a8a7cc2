"""A dead letter stays until it is retried or dropped, together with all that its retry needs."""

import asyncio
from collections import Counter
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce import NonRetryable, QuotaSpent
from actonce.core.settings import EAGER_ARCHIVE, MIB
from actonce.core.world import nothing
from actonce.facade.commands import Commands
from actonce.facade.status.counts import dead_letters
from actonce.facade.status.health import troubles
from actonce.storage.expiry import Expiry
from actonce.storage.id_filter import IdFilter
from actonce.storage.retention import Retention
from actonce_crdt import unpack_value

DAY_S = 86_400
SETTINGS = replace(EAGER_ARCHIVE, forget_after_s=5.0)
LABEL = "a label " * 50_000  # stored as a blob


class Shop(Lab):
    """Its handlers fail at their end while `is_broken`. `acts` counts what must happen only once."""

    def __init__(self, names="a"):
        super().__init__(self._program, names, SETTINGS)
        self.acts = Counter()
        self.is_broken = True

    def _program(self, world, feed):
        agent = new_agent("shop")
        if self.names[-1] == "w" and self.starting == "w":
            return agent

        async def act(name):
            self.acts[name] += 1
            return LABEL if name == "label" else name

        async def check():
            if self.is_broken:
                raise NonRetryable("the carrier's key has expired")

        @agent.task("part")
        async def part(ctx, name):
            return await ctx.effect("make", act, name)

        async def order(ctx, _):
            await ctx.effect("charge", act, "charge")
            label = await ctx.step("label", act, "label")
            parts = await ctx.gather(await ctx.spawn("part", "child"))
            await ctx.step("check", check)
            await ctx.effect("ship", act, "ship")
            return [label == LABEL, *parts]

        agent.task("order")(order)
        agent.task("brief", retention="1h")(order)

        @agent.task("gatherer")
        async def gatherer(ctx, _):
            parts = await ctx.gather("part/other")
            await ctx.step("check", check)
            return parts

        @agent.task("follower")
        async def follower(ctx, _):
            await ctx.step("check", check)
            return "followed"

        @agent.task("leader")
        async def leader(ctx, _):
            first = await ctx.spawn("part", "first")
            await ctx.spawn("follower", None, key="next", after=[first])

        @agent.task("trip")
        async def trip(ctx, city):
            await ctx.sleep("1h")

        @agent.on_failure("trip")
        async def undo(ctx, failure):
            await ctx.step("check", check)
            return failure.payload

        @agent.task("reply", conversation=lambda user: user)
        async def reply(ctx, user):
            if user == "greedy":
                raise QuotaSpent("You have reached your daily limit. Please come back after midnight UTC.")
            await check()

        agent.chat("reply")
        return agent

    def start(self, name, *, new=False):
        self.starting = name
        self.nodes[name].witness = name == "w"
        return super().start(name, new=new)

    def state(self, task, name="a"):
        return self.engine(name).ledger.task(task)

    async def holiday(self, days=200):
        """Twice, since a row may be pinned by another one that expires in the first sweep."""
        for _ in range(2):
            await asyncio.sleep(5)
            self.skip_time(days * DAY_S / 2)
            await asyncio.sleep(20)

    async def retry(self, task, name="a"):
        self.is_broken = False
        Commands(self.engine(name)).retry(task, nothing)
        await self.sure(lambda: (done := self.state(task, name).done) is not None and done.ok)
        return unpack_value(self.state(task, name).done.result)

    def stored(self, name="a"):
        """The kinds and states of the archived tasks."""
        return {group for group in self.engine(name).ledger.archive.head.rows if group[0]}


async def failed_order(names="a"):
    shop = Shop(names)
    await shop.form()
    assert not (await shop.outcome("order"))[0]
    return shop


ONCE = {"charge": 1, "label": 1, "child": 1, "ship": 1}


def test_a_retry_after_months_repeats_nothing_on_a_replica_that_has_joined_later():
    async def scenario():
        shop = Shop("abc")
        await shop.form("ab")
        await shop.outcome("order")
        await shop.holiday()
        shop.start("c")
        await shop.sure(lambda: shop.is_formed() and shop.converged() and not shop.lacking_blobs())
        await shop.holiday()
        await shop.seat_voters()
        shop.kill("a")
        assert await shop.retry("order/k", "c") == [True, "child"]
        assert shop.acts == ONCE

    run(scenario)


async def is_kept():
    shop = await failed_order()
    await shop.holiday()
    return shop.stored() == {("order", "failed"), ("part", "done")}


def test_a_dead_letter_that_expires_is_caught(bug_patch):
    assert run(is_kept)
    bug_patch.setattr(Retention, "waits_for_person", lambda self, state: False)
    assert not run(is_kept)


@pytest.mark.parametrize("command", ["retry", "drop"])
def test_it_expires_with_its_children_once_an_operator_has_dealt_with_it(command):
    async def scenario():
        shop = await failed_order("ab")
        await shop.holiday()
        shop.is_broken = False
        getattr(Commands(shop.engine("a")), command)("order/k", nothing)
        await shop.holiday()
        assert shop.stored("a") == shop.stored("b") == set()

    run(scenario)


def test_an_explicit_retention_a_cancellation_and_a_refused_turn_expire():
    async def scenario():
        shop = Shop()
        engine = await shop.form()
        await shop.outcome("brief")
        await shop.outcome("reply", "greedy", "refused")
        await shop.outcome("reply", "ada", "failed")
        shop.put("trip")
        shop.is_broken = False
        Commands(engine).cancel("trip/k", nothing)
        await shop.holiday()
        assert shop.stored() == {("reply", "failed")}
        assert (shop.state("reply/refused").task, shop.state("reply/failed").done.ok) == (None, False)

    run(scenario)


def test_it_keeps_the_tasks_that_it_has_gathered_or_comes_after():
    async def scenario():
        shop = Shop()
        await shop.form()
        await shop.outcome("part", "other", "other")
        await shop.outcome("part", "needless", "needless")
        await shop.outcome("gatherer")
        await shop.outcome("leader")
        await shop.holiday()
        shop.restart("a")
        await shop.holiday()
        assert shop.state("part/needless").task is shop.state("leader/k").task is None
        assert await shop.retry("gatherer/k") == ["other"]
        assert await shop.retry("follower/leader/k>next") == "followed"
        assert set(shop.acts.values()) == {1}

    run(scenario)


def test_a_failed_hook_keeps_the_cancelled_task_that_it_is_for():
    async def scenario():
        shop = Shop()
        engine = await shop.form()
        shop.put("trip", "Rome")
        await asyncio.sleep(1)
        Commands(engine).cancel("trip/k", nothing)
        await shop.holiday()
        assert await shop.retry("failure:trip/trip/k>0") == "Rome"

    run(scenario)


async def dead_letters_after_a_long_absence():
    """`c` misses the retry of an order, and returns when the others might have forgotten that."""
    shop = await failed_order("abc")
    await asyncio.sleep(5)
    shop.kill("c")
    await shop.retry("order/k")
    await shop.holiday()
    shop.start("c")
    await asyncio.sleep(150)
    listed = sum(dead_letters(engine).total() for engine in shop.live())
    await shop.holiday()
    return listed, set().union(*map(shop.stored, "abc"))


def test_a_replica_that_has_missed_the_retry_does_not_bring_the_dead_letter_back():
    assert run(dead_letters_after_a_long_absence) == (0, set())


def test_a_retry_that_is_forgotten_while_a_replica_is_away_is_caught(bug_patch):
    bug_patch.setattr(Expiry, "_may_be_dead_letter_elsewhere", lambda self, state: False)
    listed, _ = run(dead_letters_after_a_long_absence)
    assert listed > 0


def test_a_witness_keeps_what_the_members_keep():
    async def scenario():
        shop = Shop("aw")
        await shop.meet()
        await shop.outcome("order")
        await shop.outcome("brief")
        shop.is_broken = False
        await shop.outcome("reply", "ada")
        await shop.holiday()
        assert shop.stored("w") == shop.stored("a") == {("order", "failed"), ("part", "done"), ("reply", "done")}

    run(scenario)


def test_status_names_what_does_not_expire_once_the_disk_is_nearly_full():
    async def scenario():
        shop = await failed_order()
        shop.is_broken = False
        await shop.outcome("reply", "ada")
        await shop.holiday()
        assert list(troubles(shop.engine("a"))) == []
        shop.nodes["a"].disk.free_bytes = SETTINGS.disk_reserve_bytes + 20 * MIB
        *_, letters, messages = troubles(shop.engine("a"))
        assert "1 of its 3 archived tasks are dead letters" in letters
        assert "1 of its 3 archived tasks are messages of chats" in messages

    run(scenario)


def test_the_filter_of_needed_tasks_misses_none_and_errs_differently_in_each_sweep(monkeypatch):
    monkeypatch.setattr("actonce.storage.id_filter.SIZE_BYTES", 512)
    needed, others = ([f"{kind}/{number}" for number in range(1000)] for kind in ("needed", "other"))
    mistakes = []
    for salt in (1, 2):
        held = IdFilter(salt)
        held.update(needed)
        assert all(task in held for task in needed)
        mistakes.append({task for task in others if task in held})
    assert len(mistakes[0] & mistakes[1]) < len(mistakes[0]) / 3 < 100
