"""Replicas that all start with `bootstrap_expect`: a checker for "exactly one mesh", scenarios, and seeded runs."""

import asyncio
import random
from collections import Counter

from msgspec import msgpack
from tests.agents import new_agent
from tests.runtime.harness import Lab

from actonce.core.journal import BOOTSTRAP, VIEW
from actonce.facade.status.reporting import degraded, may_act
from actonce.guards import roster
from actonce.mesh.bootstrap import Acceptance
from actonce.mesh.catch_up import Settled

PERMITS = 30


class Fleet(Lab):
    """Replicas with identical options. `seeds` are the names in their join list."""

    def __init__(self, names="abc", *, seeds=None, expect=3, seed=1, reclaim=None):
        agent = new_agent("kevin", guard="available")
        agent.quota("llm", limit=PERMITS, per=2.0, reclaim=reclaim)
        agent.task("pay", guard="majority")(self._pay)
        super().__init__(agent, names, seed=seed)
        self.seeds = seeds or names
        self.expect = expect
        self.one_host = False
        self.paid = []
        self.founded = set()
        """The journals on which a mesh was started."""
        for node in self.nodes.values():
            node.join = tuple(self.seeds)
            node.bootstrap_expect = expect

    async def _pay(self, ctx, payload):
        async with ctx.quota("llm"):
            self.paid.append(payload)

    def start(self, name, *, new=False):
        engine = super().start(name, new=new)

        def watch(view):
            if engine.membership.settled is Settled.NEW:
                self.founded.add(engine.metadata.journal)

        engine.membership.view_changed.subscribe(watch)
        return engine

    def start_all(self, names=None):
        for name in names or self.names:
            if not self.is_up(name):
                self.start(name)

    def replace_disk(self, name):
        self.kill(name)
        self.wipe(name)

    def split(self, *sides):
        self.network.heal()
        self.network.cut(*map(set, sides))

    def has_view(self, name):
        disk = self.nodes[name].disk
        return any(row.kind == VIEW for row in disk.rows[: disk.synced])

    def acceptances(self, name):
        return [
            msgpack.decode(row.data, type=Acceptance) for row in self.nodes[name].disk.rows if row.kind == BOOTSTRAP
        ]

    def has_decided(self, name):
        return any(one.is_decided for one in self.acceptances(name))

    async def the_moment(self, condition):
        """As `sure`, but sooner than a message could be answered."""
        for _ in range(20_000):
            if condition():
                return
            await asyncio.sleep(0.0005)
        raise AssertionError("the moment never came")

    def waits_for(self, name):
        return degraded(self.engine(name))[0]

    def check_at_most_one_mesh(self):
        assert len(self.founded) <= 1, f"several meshes: {sorted(self.founded)}"

    async def check_one_mesh(self):
        """All live replicas come to act in one view, under one first roster, with each permit made once."""

        def is_whole():
            live = self.live()
            members = {engine.me for engine in live}
            return all(may_act(one) and one.membership.view.members == members for one in live) and self.converged()

        came = await self.until(lambda: len(self.founded) > 1 or is_whole(), 50)
        self.check_at_most_one_mesh()
        assert came, f"no mesh: {[degraded(engine) for engine in self.live()]}"
        assert len(self.founded) == 1
        assert self.failures == []
        for engine in self.live():
            state = engine.ledger.state
            assert len(roster.founders(state.rosters)) == 1
            assert {len(step.voters) for step in roster.steps(state.rosters, 1, "active")} == {self.expect}
            assert state.quotas["llm/requests"].founded == PERMITS


async def founder_moves_to_the_other_side(restart=False):
    """c has accepted a, b, c and never hears of the result. It must not found a mesh with d and e."""
    fleet = Fleet("abcde")
    fleet.split("abc", "de")
    fleet.start_all()
    await fleet.the_moment(lambda: fleet.has_decided("a"))
    fleet.split("ab", "cde")
    if restart:
        fleet.kill("c")
        fleet.start("c")
    await fleet.lapse(8)
    fleet.check_at_most_one_mesh()
    assert "a, b may have started the mesh" in fleet.waits_for("c")
    fleet.network.heal()
    await fleet.check_one_mesh()


async def founder_restarts_on_the_other_side():
    await founder_moves_to_the_other_side(restart=True)


async def founders_are_half_of_the_seeds():
    fleet = Fleet("abcdef")
    fleet.split("abc", "def")
    fleet.start_all()
    await fleet.lapse(4)
    fleet.check_at_most_one_mesh()
    assert fleet.founded == set()
    assert "a, b, c are no majority of the --join addresses (6 here)" in fleet.waits_for("b")


async def two_are_wiped_and_the_third_is_unreachable():
    """Even with a third empty replica at hand, which is not in the seed list."""
    fleet = Fleet("abcd", seeds="abc")
    fleet.start_all("abc")
    await fleet.check_one_mesh()
    assert await fleet.outcome("pay", 1) == (True, None)
    await fleet.sure(fleet.converged)
    fleet.split("abd", "c")
    for name in "ab":
        fleet.replace_disk(name)
    fleet.start_all()
    await fleet.lapse(35)
    fleet.check_at_most_one_mesh()
    assert "found 2 of 3 expected replicas (a, b)" in fleet.waits_for("a")
    assert "no --join address (a, b, c) leads to this replica" in fleet.waits_for("d")
    fleet.network.heal()
    await fleet.check_one_mesh()
    assert await fleet.outcome("pay", 1) == (True, None)
    assert fleet.paid == [1]


async def three_are_wiped_beside_a_waiting_member():
    """d cannot admit anybody while it waits for its last view, which takes much longer than founding a mesh."""
    fleet = Fleet("abcde")
    fleet.start_all()
    await fleet.check_one_mesh()
    for name in "de":
        fleet.kill(name)
    for name in "abc":
        fleet.replace_disk(name)
    fleet.start_all("abcd")
    await fleet.lapse(5)
    fleet.check_at_most_one_mesh()
    assert "a mesh exists already" in fleet.waits_for("a")
    await fleet.check_one_mesh()


async def three_are_wiped_and_the_mesh_answers_late():
    fleet = Fleet("abcd")
    fleet.start_all()
    await fleet.check_one_mesh()
    for name in "abc":
        fleet.replace_disk(name)
    await fleet.lapse(3)
    fleet.split("abc", "d")
    fleet.start_all()
    await fleet.lapse(0.9)
    fleet.network.heal()
    await fleet.check_one_mesh()


async def peer_is_wiped_while_a_member_catches_up():
    """c has met the process of a that its last view lists, and must give that one up without having settled."""
    fleet = Fleet()
    fleet.start_all()
    await fleet.check_one_mesh()
    fleet.kill("c")
    fleet.replace_disk("b")
    fleet.start("c")
    await fleet.the_moment(lambda: "a" in fleet.engine("c").gossip.sessions)
    fleet.replace_disk("a")
    fleet.start_all()
    await fleet.check_one_mesh()


async def proposer_is_wiped_after_founding():
    """b carries the mesh on. c knows only that it has accepted, and a has forgotten even that."""
    fleet = Fleet("abcde")
    fleet.start_all("abc")
    await fleet.the_moment(lambda: fleet.has_decided("a"))
    fleet.split("ab", "cde")
    await fleet.sure(lambda: fleet.has_view("b"))
    for name in "ab":
        fleet.network.drop(name, "c")  # with all that was on its way
    fleet.replace_disk("a")
    fleet.split("b", "acde")
    fleet.start_all("ad")
    await fleet.lapse(12)
    fleet.check_at_most_one_mesh()
    fleet.network.heal()
    await fleet.check_one_mesh()


async def proposer_restarts_before_deciding(wipe=False):
    fleet = Fleet()
    fleet.start_all()
    await fleet.the_moment(lambda: fleet.acceptances("b"))
    fleet.kill("a")
    if wipe:
        fleet.wipe("a")
    fleet.start("a")
    await fleet.check_one_mesh()
    assert await fleet.outcome("pay") == (True, None)


async def proposer_is_wiped_before_deciding():
    await proposer_restarts_before_deciding(wipe=True)


async def proposer_dies_between_its_first_entries_and_its_view():
    fleet = Fleet()
    fleet.nodes["a"].disk.sync_s = (0.02, 0.02)
    fleet.start_all()
    await fleet.the_moment(lambda: fleet.engine("b").ledger.state.rosters)
    fleet.kill("a")
    disk = fleet.nodes["a"].disk
    disk.rows = [row for row in disk.rows if row.kind != VIEW]
    disk.synced = disk.mark = disk.scanned = len(disk.rows)
    fleet.start("a")
    await fleet.check_one_mesh()


SCENARIOS = (
    founder_moves_to_the_other_side,
    founder_restarts_on_the_other_side,
    founders_are_half_of_the_seeds,
    two_are_wiped_and_the_third_is_unreachable,
    three_are_wiped_beside_a_waiting_member,
    three_are_wiped_and_the_mesh_answers_late,
    peer_is_wiped_while_a_member_catches_up,
    proposer_is_wiped_after_founding,
    proposer_restarts_before_deciding,
    proposer_is_wiped_before_deciding,
    proposer_dies_between_its_first_entries_and_its_view,
)

SHAPES = (("abc", "abc", 3), ("abcde", "abcde", 3), ("abcd", "abcd", 3), ("abcd", "bcd", 3), ("abc", "abc", 2))
"""All replicas, those in the seed list, and the number of founders."""


def may_lose_disk(fleet, name):
    """Whether a single mesh is still promised after this loss."""
    members = [other for other in fleet.seeds if other != name and fleet.has_view(other)]
    if len(members) > len(fleet.seeds) - fleet.expect:
        return True
    is_founded = fleet.founded or any(map(fleet.has_decided, fleet.names))
    return not is_founded and (len(fleet.seeds) == fleet.expect or not fleet.acceptances(name))


async def seeded(seed):
    """Starts in any order among faults, half of which come just after a replica has stored an acceptance."""
    rng = random.Random(seed)
    names, seeds, expect = SHAPES[seed % len(SHAPES)]
    fleet = Fleet(names, seeds=seeds, expect=expect, seed=seed)
    fleet.network.delay_s = (0.0002, rng.choice((0.002, 0.05)))
    faults = Counter()

    def stored():
        return sum(len(fleet.acceptances(name)) for name in names)

    for name in rng.sample(names, rng.randint(expect - 1, len(names))):
        fleet.start(name)
        await fleet.lapse(rng.uniform(0, 0.5))
    for _ in range(rng.randint(3, 10)):
        before = stored()
        if rng.random() < 0.5 and not fleet.founded:
            await fleet.until(lambda before=before: stored() != before, 3)
        await fleet.lapse(rng.choice((0, 0.1, 1)) * rng.random())
        name = rng.choice(names)
        fault = rng.choice(("start", "restart", "restart", "crash", "wipe", "split", "heal", "drop", "submit"))
        match fault:
            case "start":
                fleet.start_all()
            case "restart" | "wipe":
                fleet.kill(name)
                if fault == "wipe" and may_lose_disk(fleet, name):
                    fleet.wipe(name)
                    faults["wiped"] += 1
                fleet.start(name)
            case "crash" if fleet.is_up(name):
                fleet.world(name).crash_at = fleet.world(name).points + rng.randint(1, 20)
            case "split":
                side = rng.sample(names, len(names) // 2)
                fleet.split(side, set(names) - set(side))
            case "heal":
                fleet.network.heal()
            case "drop":
                fleet.network.drop(name, rng.choice(names))
            case "submit":
                fleet.submit(name, "pay", "early", "early")
        faults["after founding" if fleet.founded else "while agreeing" if stored() else "before any acceptance"] += 1
    await fleet.lapse(rng.uniform(0, 4))
    fleet.check_at_most_one_mesh()
    fleet.network.heal()
    for name in filter(fleet.is_up, names):
        fleet.world(name).crash_at = None
    fleet.start_all()
    await fleet.check_one_mesh()
    if not faults["wiped"]:  # else the first roster may have lost its majority
        assert await fleet.outcome("pay", "late", name=rng.choice(names)) == (True, None)
        assert fleet.paid.count("late") == 1
    return faults
