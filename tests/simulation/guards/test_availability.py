"""A guarded majority goes on within seconds after a restart and in one-way cuts. Judged by what the feed has got."""

from itertools import combinations, permutations
from unittest import mock

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, dice, run

from actonce.guards.availability import Availability
from actonce.guards.voting import UNKNOWN_WINDOW_S
from actonce.mesh import session
from actonce.sim.feed import FeedSink
from actonce.sim.network import SimLink

WAIT_S_MAX = 3.0
ORDERS = 8
WORK_S = 0.1


class Shop(Lab):
    """A replica called w is a witness without code."""

    def __init__(self, names="abc", *, guards=("majority",), seed=1):
        super().__init__(self._agent, names, seed=seed)
        self.guards = guards
        self.ordered = []
        for name in names:
            self.nodes[name].witness = name == "w"

    def _agent(self, world, feed):
        async def order(ctx, number):
            await anyio.sleep(WORK_S)
            await ctx.post("out", number)

        agent = new_agent("shop", guard="available")
        agent.sink("out", FeedSink(feed, world))
        for guard in () if world.name == "w" else self.guards:
            agent.task(guard, guard=guard)(order)
        return agent

    async def open(self):
        await self.form()
        await self.lapse(4)  # all get their votes
        return self

    def order(self, name="a", kind="majority"):
        for number in range(len(self.ordered), len(self.ordered) + ORDERS):
            self.ordered.append(number)
            self.put(kind, number, str(number), name)

    def posted(self):
        return sorted(post.body for post in self.feed.posts)

    async def is_served_in_time(self, wait_s=WAIT_S_MAX):
        return await self.until(lambda: self.posted() == self.ordered, wait_s)

    async def reunite(self):
        self.heal()
        for name in self.names:
            if not self.is_up(name):
                self.start(name)
        assert await self.whole(), self.story()
        assert await self.done(), self.story()

    def held_links(self):
        return sum("does not receive" in text for engine in self.live() for _, text in engine.notes)


async def is_served_after_an_outage(names, returning):
    shop = await Shop(names).open()
    shop.order()
    await shop.lapse(WORK_S / 2)
    for name in names:
        shop.kill(name)
    for name in returning:
        shop.start(name)
    is_served = await shop.is_served_in_time(UNKNOWN_WINDOW_S + 1)  # the voters have not met the missing holders
    await shop.reunite()
    assert shop.posted() == shop.ordered
    return is_served


@pytest.mark.parametrize(("names", "returning"), [("abc", "ab"), ("abw", "aw"), ("abcde", "ade")])
def test_a_majority_goes_on_after_all_have_died(names, returning):
    assert run(is_served_after_an_outage, names, returning)


def test_a_minority_waits():
    assert not run(is_served_after_an_outage, "abcde", "ab")


async def doubled_by_a_late_return(names):
    """Only b knows that it has run the unguarded tasks, and it returns last."""
    shop = await Shop(names, guards=("majority", "available")).open()
    others = names.replace("b", "")
    shop.order(kind="available")
    await shop.lapse(WORK_S / 2)
    for name in others:
        shop.kill(name)
    assert await shop.quiet()
    shop.kill("b")
    for name in others:
        shop.start(name)
    await shop.lapse(5)
    await shop.reunite()
    return shop.twice()


@pytest.mark.parametrize("names", ["abc", "abw"])
def test_an_agent_with_an_unguarded_kind_waits_for_its_last_view(names):
    assert run(doubled_by_a_late_return, names) == []


def test_a_majority_that_forgets_its_unguarded_kinds_is_caught(bug_patch):
    bug_patch.setattr(Availability, "may_resume_with", Availability._is_majority_with)
    assert run(doubled_by_a_late_return, "abc")


async def is_served_in_a_cut(cuts, names="abc", seed=1):
    shop = await Shop(names, seed=seed).open()
    majority = next(
        name
        for name in names
        if any(name + other not in cuts and other + name not in cuts for other in names if other != name)
    )
    shop.order(majority)
    await shop.lapse(WORK_S / 2)
    for source, target in cuts:
        shop.cut(source, target)
    shop.order(majority)
    is_served = await shop.is_served_in_time()
    await shop.reunite()
    assert shop.posted() == shop.ordered
    return is_served


def cuts_around(name):
    """Every set of directions in which one of three replicas can be cut off."""
    directions = ["".join(pair) for pair in permutations("abc", 2) if name in pair]
    return [" ".join(cuts) for size in range(1, 5) for cuts in combinations(directions, size)]


@pytest.mark.parametrize(
    "cuts", cuts_around("c") + [pytest.param(one, marks=pytest.mark.soak) for one in cuts_around("a")]
)
def test_a_majority_goes_on_in_any_cut_around_the_third(cuts):
    assert run(is_served_in_a_cut, cuts.split())


@pytest.mark.parametrize(("cuts", "names"), [("ba wa", "abw"), ("aw bw", "abw"), ("ad bd cd ae be ce", "abcde")])
def test_it_goes_on_without_those_that_do_not_receive(cuts, names):
    assert run(is_served_in_a_cut, cuts.split(), names)


@pytest.mark.parametrize("cut_s", [0.6, 1.3])
def test_it_goes_on_when_a_cut_heals_in_one_direction(cut_s):
    """The majority then learns that c has given it up, which costs one more grace."""

    async def scenario():
        shop = await Shop().open()
        shop.isolate("c")
        shop.order()
        await shop.lapse(cut_s)
        shop.uncut("c", "a")
        shop.uncut("c", "b")
        await shop.lapse(shop.settings.grace_s)
        assert await shop.is_served_in_time()
        await shop.reunite()
        assert shop.posted() == shop.ordered

    run(scenario)


def test_a_member_that_counts_without_receiving_is_caught(bug_patch):
    bug_patch.setattr(Availability, "unanswered", lambda *arguments: None)
    assert not run(is_served_in_a_cut, ["ac", "bc"])


def test_an_unguarded_mesh_does_not_turn_a_one_way_cut_into_a_partition():
    async def scenario():
        shop = await Shop(guards=("available",)).open()
        shop.order(kind="available")
        await shop.lapse(WORK_S / 2)
        shop.cut("a", "c")
        shop.cut("b", "c")
        await shop.lapse(5)
        return shop.held_links()

    assert run(scenario) == 0


def test_the_heal_of_an_ordinary_cut_holds_nothing_back():
    async def scenario():
        shop = await Shop().open()
        for seconds in (0.7, 1.3, 3):
            shop.isolate("c")
            await shop.lapse(seconds)
            await shop.reunite()
        return shop.held_links()

    assert run(scenario) == 0


async def does_a_large_frame_arrive():
    """It takes three seconds on each link to c."""
    shop = await Shop().open()
    carry = SimLink._carry

    def slowly(link, arrive, size=0):
        carry(link, arrive, size if link.peer.name == "c" else 0)

    shop.network.bytes_per_s = 10_000
    with mock.patch.object(SimLink, "_carry", slowly):
        for number in range(10):
            shop.put("majority", dice(number, "payload").randbytes(1_500).hex(), str(number))
        await shop.sure(lambda: len(shop.feed.posts) == 10, 6)
        return await shop.until(lambda: shop.converged() and shop.all_act(), 20)


def test_a_slow_link_gets_the_time_for_a_large_frame():
    assert run(does_a_large_frame_arrive)


def test_a_link_is_closed_when_too_much_is_held_back(monkeypatch):
    async def scenario():
        shop = await Shop().open()
        shop.cut("a", "c")
        shop.cut("b", "c")
        shop.order()
        await shop.sure(lambda: "c" not in shop.engine("a").gossip.sessions, 10)
        await shop.reunite()
        assert shop.posted() == shop.ordered

    monkeypatch.setattr(session, "HELD_BYTES_MAX", 1_000)
    run(scenario)
