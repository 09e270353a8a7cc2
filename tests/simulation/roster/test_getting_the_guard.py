"""A mesh that has run without a guard gets it by a deploy, without an operator, a stall or a second roster."""

import asyncio
from dataclasses import replace

import pytest
from tests.runtime.harness import dice, run
from tests.simulation.roster.shops import Shop

from actonce.core.settings import LAN
from actonce.facade.status import reporting
from actonce.guards.electorate import Electorate
from actonce.guards.first_roster import FirstRoster
from actonce.guards.majority import Majority

STARTS = pytest.mark.parametrize("how", ["new", "expect"])
QUICK = replace(LAN, start_alone_after_s=3.0, compact_absent_after_s=12.0)
"""A replica soon starts alone, and soon gives others up."""


async def unguarded_shop(names, how="new", seed=1, settings=QUICK):
    """Return a shop in which every replica has done some work."""
    shop = await Shop(names, unguarded=names, seed=seed, settings=settings).open(how)
    await asyncio.gather(*(shop.order(name) for name in names * 2))
    return shop


@STARTS
@pytest.mark.parametrize("groups", [["a"], ["ab"], ["a", "b"], ["b", "a"], ["abc"], ["c", "a", "b"]], ids="-".join)
def test_each_order_is_paid_soon_and_once_during_the_upgrade(groups, how):
    async def scenario():
        names = "".join(sorted("".join(groups)))
        shop = await unguarded_shop(names, how)
        for group in groups:
            await shop.upgrade(group)
            await asyncio.gather(*(shop.order(names, 5.0) for _ in range(8)))
            assert shop.payments() == dict.fromkeys(shop.orders, 1)
            await asyncio.sleep(2)
        assert len(shop.voters("a")) == (3 if len(names) == 3 else 1)
        shop.isolate("a")
        assert await shop.times_paid(names) == 1

    run(scenario)


async def a_canary_does_its_share(how):
    shop = await unguarded_shop("abc", how)
    await shop.upgrade("b")
    await asyncio.sleep(3)
    before = len(shop.feed.posts)
    await asyncio.gather(*(shop.order("a", 3.0) for _ in range(20)))
    assert shop.payments() == dict.fromkeys(shop.orders, 1)
    assert {post.replica for post in shop.feed.posts[before:]} == set("abc")
    return shop


@STARTS
def test_a_canary_does_its_share_and_stops_when_it_is_cut_off(how):
    async def scenario():
        shop = await a_canary_does_its_share(how)
        shop.isolate("b")
        assert await shop.times_paid("abc") == 1

    run(scenario)


def test_a_canary_that_waits_for_grants_is_caught(bug_patch):
    bug_patch.setattr(Majority, "_find_unguarded", lambda self: {})
    with pytest.raises(AssertionError):
        run(a_canary_does_its_share, "expect")


async def upgrade_in_a_partition(names, alone):
    shop = await unguarded_shop(names)
    for name in names:
        shop.kill(name)
    shop.isolate(alone)
    await shop.upgrade(names)
    await asyncio.sleep(2 * QUICK.compact_absent_after_s)
    await shop.upgrade(alone, kills=True)  # it now starts from a view of itself alone
    await asyncio.sleep(5)
    assert await shop.times_paid(names) == 1
    return shop


@pytest.mark.parametrize(("names", "alone"), [("abc", "a"), ("abc", "c"), ("ab", "a"), ("ab", "b")])
def test_only_one_side_of_a_partition_founds_a_roster(names, alone):
    run(upgrade_in_a_partition, names, alone)


def test_a_roster_on_each_side_is_caught(bug_patch):
    bug_patch.setattr(FirstRoster, "_is_larger_side", lambda self: True)
    with pytest.raises(AssertionError):
        run(upgrade_in_a_partition, "abc", "c")


def test_the_smaller_side_says_whom_it_waits_for():
    shop = run(upgrade_in_a_partition, "abc", "c")
    assert "start a, b or restore the network" in shop.engine("c").electorate.founding


async def cut_off_while_founding(patch):
    shop = await unguarded_shop("abc")
    found = Electorate.found

    def found_and_lose_contact(electorate, voters):
        if electorate.me[0] == "a":
            shop.isolate("a")
        found(electorate, voters)

    patch.setattr(Electorate, "found", found_and_lose_contact)
    await shop.upgrade("abc")
    await asyncio.sleep(10)
    assert shop.network.cuts
    assert await shop.times_paid("abc") == 1


def test_a_founder_that_is_cut_off_at_once_has_no_majority(monkeypatch):
    run(cut_off_while_founding, monkeypatch)


def test_a_founder_that_votes_alone_is_caught(monkeypatch, bug_patch):
    bug_patch.setattr(FirstRoster, "voters", lambda self, me: (me,))
    with pytest.raises(AssertionError):
        run(cut_off_while_founding, monkeypatch)


def test_machines_that_were_replaced_long_ago_do_not_count():
    async def scenario():
        shop = await unguarded_shop("abcde")
        for name in "abcd":
            await shop.leave(name)
        await asyncio.sleep(3 * QUICK.compact_absent_after_s)
        await shop.upgrade("e")
        assert await shop.times_paid("e") == 1
        assert not any("roster" in line for line in reporting.degraded(shop.engine("e")))

    run(scenario)


async def upgrade_under_faults(seed):
    """Upgrade a mesh under load. A partition may begin at any moment, and lasts until all replicas have the guard."""
    rng = dice(seed, "upgrade")
    names = "abcde"[: rng.choice((1, 2, 2, 3, 3, 3, 4, 5))]
    patient = replace(QUICK, compact_absent_after_s=LAN.compact_absent_after_s)
    shop = await unguarded_shop(names, rng.choice(("new", "expect")), seed, patient)
    order = rng.sample(names, len(names))
    groups = rng.choice(([order], [[name] for name in order], [order[:1], order[1:]]))
    far_side = set(rng.sample(names, len(names) // 2)) if rng.random() < 0.7 else set()
    cut_before = rng.randrange(len(groups))

    def cut():
        for far in far_side:
            for near in set(names) - far_side:
                shop.cut(far, near)
                shop.cut(near, far)

    clients = shop.keep_ordering()
    for number, group in enumerate(groups):
        if number == cut_before:
            shop.loop.call_later(rng.choice((0.0, rng.uniform(0, 0.5), rng.uniform(0, 3))), cut)
        await shop.upgrade(group, kills=rng.random() < 0.4)
        await asyncio.sleep(rng.uniform(0.2, 3.0))
        if not far_side and len(names) > 1 and rng.random() < 0.3:
            frozen = rng.choice(names)
            shop.pause(frozen)
            await asyncio.sleep(rng.uniform(0.5, 3.0))
            shop.resume(frozen)
        await shop.formed()
    await asyncio.sleep(4)
    unguarded_orders = len(shop.orders) if far_side else 0  # both sides may pay those, as they did before
    await asyncio.sleep(6)
    shop.heal()
    last = list(shop.orders)
    await shop.sure(lambda: all(shop.payments()[one] for one in last))
    clients.cancel()
    assert await shop.done(), shop.story()
    assert [one for one in shop.orders[unguarded_orders:] if shop.payments()[one] > 1] == [], shop.story()
    assert shop.failures == []


@pytest.mark.seeds(slow=[1, 2, 3], soak=range(4, 200))
def test_no_order_is_lost_and_none_is_paid_twice_under_the_guard(seed):
    run(upgrade_under_faults, seed)
