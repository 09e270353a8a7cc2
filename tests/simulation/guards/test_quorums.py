"""Whom a guarded run waits for, and what a member that it has not waited for can still do."""

import asyncio
from functools import partial

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce import CallableSink, Traits
from actonce.core.settings import LAPTOP
from actonce.core.world import nothing
from actonce.facade import commands
from actonce.guards.keepers import Keepers
from actonce.guards.quorums import Quorums
from actonce.mesh.blobs import downloads
from actonce.mesh.membership import Membership
from actonce_crdt import unpack_value

MOMENT_S = 0.3
"""Long enough for a task, and too short for anybody to miss a member."""


class Shop(Lab):
    """Replica a runs all tasks while it lives."""

    def __init__(self, names="abc", *, lagging="", unguarded=""):
        super().__init__(self.agent_of, names, LAPTOP, roster=tuple(names))
        self.lagging = lagging
        self.unguarded = unguarded
        self.one_host = False
        self.nodes["a"].traits = Traits(priority=1)
        self.thoughts = []
        self.payments = []
        self.may_pay = asyncio.Event()
        self.may_pay.set()

    def agent_of(self, world, feed):
        agent = new_agent("shop")
        task = partial(agent.task, placement="primary")

        async def think(label, size=0):
            self.thoughts.append(label)
            return str(label).ljust(size)

        async def pay(body, key):
            self.payments.append(body)

        agent.sink("bank", CallableSink(pay))

        @task("think", guard="available" if world.name in self.unguarded else "majority")
        async def ponder(ctx, sizes):
            for number, size in enumerate(sizes):
                await ctx.step("think", think, (ctx.task, number), size)

        @task("report", guard="available" if world.name in self.unguarded else "majority")
        async def report(ctx, _):
            await asyncio.sleep(10)  # the votes arrive meanwhile
            await ctx.step("think", think, ctx.memory.counter("visits").value)
            await self.may_pay.wait()

        @task("visit")
        async def visit(ctx, _):
            ctx.memory.counter("visits").add(1)

        @task("order")
        async def order(ctx, amount):
            await self.may_pay.wait()
            await world.alive()
            await ctx.post("bank", amount)

        @task("charge")
        async def charge(ctx, count):
            for number in range(count):
                await ctx.effect("charge", think, number)

        @task("fetch")
        async def fetch(ctx, size):
            await ctx.effect("fetch", think, "page", size)

        @task("chat", conversation=lambda text: "ada")
        async def chat(ctx, text):
            if text == "order":
                await self.may_pay.wait()
                await ctx.post("bank", "Really?")
                return await ctx.next_message(timeout=5)

        return agent

    async def open(self):
        await self.form()
        await self.sure(lambda: all(one.electorate.votes for one in self.live()))
        await self.lapse(2)
        return self

    def is_done(self, task):
        return self.engine("a").ledger.task(task).done is not None

    async def seconds_of(self, kind, payload, key="k"):
        began = self.loop.time()
        assert await self.outcome(kind, payload, key) == (True, None)
        return self.loop.time() - began


@pytest.mark.parametrize("size", [0, 200_000])
@pytest.mark.parametrize(
    ("names", "silent", "ends"),
    [("abc", "b", True), ("abc", "c", True), ("abcde", "de", True), ("abcde", "cde", False)],
)
def test_steps_and_outcomes_need_a_majority(names, silent, ends, size):
    async def scenario():
        shop = await Shop(names).open()
        shop.put("think", [size] * 5)
        await shop.sure(lambda: shop.thoughts)
        for name in silent:
            shop.isolate(name)
        assert await shop.until(lambda: shop.is_done("think/k"), MOMENT_S) is ends

    run(scenario)


@pytest.mark.parametrize("is_planted", [False, True])
def test_another_voter_confirms_when_the_quickest_falls_silent(is_planted, monkeypatch):
    if is_planted:
        monkeypatch.setattr(Keepers, "tick", lambda self, quorums: None)

    async def scenario():
        shop = await Shop().open()
        await shop.seconds_of("think", [0] * 3, "first")
        peers = shop.engine("a").membership.peers
        shop.isolate(max(peers, key=lambda name: peers[name].kept))
        assert (await shop.seconds_of("think", [0] * 3) > MOMENT_S) is is_planted

    run(scenario)


@pytest.mark.parametrize("is_planted", [False, True])
def test_a_member_without_the_guard_has_every_finished_step(is_planted, monkeypatch):
    if is_planted:
        monkeypatch.setattr(Quorums, "apply_to", lambda self, spec: True)

    async def scenario():
        shop = await Shop(unguarded="c").open()
        shop.put("think", [0] * 20)
        await shop.sure(lambda: shop.thoughts)
        await lose_all_but_c(shop)
        assert await shop.done()
        assert (len(shop.thoughts) > 21) is is_planted

    run(scenario)


def test_a_member_without_the_guard_starts_over_although_others_have_voted_for_its_claim():
    async def scenario():
        shop = Shop(unguarded="b")
        shop.nodes["c"].traits = Traits(priority=-1)
        await shop.open()
        shop.may_pay.clear()
        shop.put("report")
        await shop.sure(lambda: shop.thoughts, 20)
        await shop.outcome("visit")  # so the replay starts over, to read the counter as it was
        shop.kill("a")
        shop.may_pay.set()
        await shop.sure(lambda: shop.state("report/k", "b").done is not None, 90)
        assert shop.thoughts == [0]

    run(scenario)


async def lose_all_but_c(shop):
    """Lose the other machines, of which c has heard nothing for a moment."""
    shop.isolate("c")
    shop.may_pay.set()
    await shop.lapse(MOMENT_S)
    for name in "ab":
        shop.kill(name)
        shop.network.drop(name, "c")
    await shop.sure(shop.is_formed)


async def order_across_a_recovery(lagging):
    shop = await Shop(lagging=lagging).open()
    shop.may_pay.clear()
    shop.put("order", 40)
    await shop.lapse(MOMENT_S)
    await lose_all_but_c(shop)
    commands.Commands(shop.engine("c")).recover_roster(["a", "b"], nothing)
    await shop.lapse(15)
    assert await shop.outcome("order", 5, "later", "c") == (True, None)
    return shop.payments, len(list(shop.engine("c").doubts.open()))


@pytest.mark.parametrize(("lagging", "paid"), [("", [5]), ("b", [5]), ("c", [40, 5]), ("abc", [40, 5])])
def test_a_recovery_from_two_lost_disks_repeats_no_action(lagging, paid):
    """The first order is paid only if it need not wait for c, which cannot know that and asks in any case."""
    assert run(order_across_a_recovery, lagging) == (paid, 1)


def test_an_action_that_waits_for_no_member_is_caught(bug_patch):
    bug_patch.setattr(Membership, "others_awaited", lambda self: frozenset())
    assert run(order_across_a_recovery, "") == ([40, 5], 1)


def test_a_recovery_that_holds_nothing_back_is_caught(bug_patch):
    bug_patch.setattr(commands, "may_lack_actions", lambda **_: False)
    assert run(order_across_a_recovery, "c") == ([40, 40, 5], 0)


@pytest.mark.parametrize("lagging", ["", "c"])
def test_a_reply_at_a_far_member_answers_its_question_unless_that_may_lag(lagging):
    async def scenario():
        shop = await Shop(lagging=lagging).open()
        shop.network.slow_peers_s["c"] = 0.1
        shop.submit("a", "chat", "order", "1")
        await shop.sure(lambda: shop.payments)
        shop.submit("c", "chat", "yes", "2")
        await shop.sure(lambda: shop.is_done("chat/1"))
        assert (unpack_value(shop.state("chat/1").done.result) == "yes") is not bool(lagging)

    run(scenario)


@pytest.mark.parametrize("lagging", ["c", "abc"])
def test_a_sleeping_member_that_may_lag_delays_no_action_and_returns_at_once(lagging):
    async def scenario():
        shop = await Shop(lagging=lagging).open()
        for night in range(4):
            shop.pause("c", suspend=True)
            for number in range(6):
                assert await shop.seconds_of("order", number, f"{night}-{number}") < 0.7
                await shop.lapse(0.5)
            shop.resume("c")
            assert await shop.formed(1.5)
        assert shop.payments == [*range(6)] * 4

    run(scenario)


@pytest.mark.parametrize("lagging", ["", "c"])
def test_a_large_receipt_waits_for_a_far_member_unless_that_may_lag(lagging):
    async def scenario():
        shop = await Shop(lagging=lagging).open()
        shop.network.slow_peers_s["c"] = 0.2
        await shop.lapse(5)
        small_s = await shop.seconds_of("fetch", 0, "small")
        assert (await shop.seconds_of("fetch", 200_000) - small_s < MOMENT_S) is bool(lagging)

    run(scenario)


def test_a_member_with_an_unguarded_kind_is_not_left_behind():
    async def scenario():
        shop = await Shop(lagging="c", unguarded="c").open()
        shop.isolate("c")
        await shop.lapse(LAPTOP.suspicion_s - 0.5)
        assert shop.all_see(3)

    run(scenario)


def test_an_effect_and_a_step_of_50_kb_take_two_round_trips():
    async def scenario():
        shop = await Shop().open()
        shop.network.delay_s = (0.05, 0.05)
        await shop.seconds_of("think", [50_000], "first")
        await shop.lapse(15)
        empty_s = await shop.seconds_of("think", [], "empty")
        assert await shop.seconds_of("charge", 5) - empty_s < 5 * 0.25
        assert await shop.seconds_of("think", [50_000] * 5) - empty_s < 5 * 0.25

    run(scenario)


def test_a_member_that_lags_behind_large_values_has_a_bounded_backlog(monkeypatch):
    monkeypatch.setattr(downloads, "BACKLOG_MAX", 4)
    monkeypatch.setattr("actonce.mesh.blobs.repair.DOWNLOADS_MAX", 4)

    async def scenario():
        shop = await Shop().open()
        shop.network.slow_peers_s["c"] = 0.2
        backlogs = []

        def has_all():
            backlogs.append(len(shop.engine("c").blobs.downloads.active))
            return shop.is_done("think/k") and shop.converged() and not shop.lacking_blobs()

        shop.put("think", [40_000] * 60)
        await shop.sure(has_all)
        assert 4 < max(backlogs) < 20

    run(scenario)
