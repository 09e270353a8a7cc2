"""What a pair tells its operator, and how it gets along with a store that is down, lost or not the same for both."""

import asyncio
import random

import pytest
from tests.runtime.harness import run
from tests.simulation.pairs.pairs import Pair

from actonce.cli.show import status_lines
from actonce.core.lock_service import LockRefused
from actonce.facade.queries import Queries
from actonce.facade.status import elections, reporting
from actonce.facade.status.steps import finish
from actonce.guards.tie_breaker import CHECK_S
from actonce.server.http.metrics import metrics
from actonce.sim.locks import LockStore


def failover_line(pair, name):
    lines = status_lines(finish(reporting.read_status(pair.engine(name))))
    return next(line for line in lines if line.startswith("failover"))


def metric(pair, name):
    lines = finish(metrics(Queries(pair.engine(name)))).splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith("actonce_can_lose_replica"))


def test_an_armed_pair_says_so_and_has_no_warning():
    async def scenario():
        pair = await Pair().arm()
        for name in "ab":
            assert failover_line(pair, name).endswith("can lose any one replica now, with the tie-breaker sim://locks")
            assert metric(pair, name) == 1
            assert pair.warnings(name) == ""

    run(scenario)


@pytest.mark.parametrize("name", "ab")
def test_both_replicas_know_that_one_cannot_reach_the_store(name):
    async def scenario():
        pair = await Pair().arm()
        pair.locks.unreachable.add(name)
        await asyncio.sleep(CHECK_S + 3)
        assert "the tie-breaker sim://locks cannot be used: no answer" in pair.warnings(name)
        for each in "ab":
            assert failover_line(pair, each) == "failover the mesh cannot lose a or b now"
            assert metric(pair, each) == 0
        assert await pair.times_paid("ab") == 1
        pair.locks.end_faults()
        await pair.sure(pair.is_armed, 5)

    run(scenario)


def test_a_pair_arms_a_new_register_after_the_store_has_lost_its_data():
    async def scenario():
        pair = await Pair().arm()
        pair.locks.registers.clear()
        await pair.sure(lambda: "lacks the register" in pair.warnings("a") + pair.warnings("b"), CHECK_S + 1)
        await pair.sure(lambda: pair.voters("a") != "ab", CHECK_S + 1)
        await pair.sure(pair.is_armed, 10)
        pair.kill("a")
        assert await pair.times_paid("b") == 1

    run(scenario)


def test_replicas_with_different_stores_warn_and_never_both_go_on():
    async def scenario():
        pair = Pair()
        for name in "ab":
            pair.locks = LockStore(random.Random(name), slow_share=0.0)
            pair.start(name, new=name == "a")
        await asyncio.sleep(30)
        assert "Give all replicas the same --lock" in pair.warnings("b")
        assert metric(pair, "a") == metric(pair, "b") == 0
        assert pair.engine("a").electorate.version.number == 2
        pair.isolate("a")
        assert await pair.times_paid("ab") == 1

    run(scenario)


class ReadOnlyStore(LockStore):
    def put(self, key, value, expected):
        raise LockRefused("permission denied")


@pytest.mark.parametrize("how", ["new", "expect"])
def test_a_pair_whose_store_refuses_writes_keeps_one_voter_and_is_ready(how):
    async def scenario():
        pair = Pair()
        pair.locks = ReadOnlyStore(random.Random(1), slow_share=0.0)
        await pair.open(how)
        version = pair.engine("a").electorate.version
        await asyncio.sleep(30)
        assert pair.engine("a").electorate.version == version
        assert version.names == ("a",)
        assert "permission denied" in pair.warnings("a")
        assert all(map(elections.is_ready, pair.live()))
        pair.kill("b")
        assert await pair.times_paid("a") == 1

    run(scenario)


@pytest.mark.parametrize("is_store_down", [False, True])
def test_a_rollout_waits_for_the_arming_but_needs_no_store(is_store_down):
    async def scenario():
        pair = await Pair().arm()
        pair.locks.down = is_store_down
        ordering = pair.keep_ordering()
        for name in "ab":
            await pair.leave(name)
            engine = pair.start(name)
            await pair.sure(lambda: engine.membership.settled and elections.is_ready(engine), 10)  # noqa: B023
            assert is_store_down or not elections.indispensable(engine)
        orders = list(pair.orders)
        await pair.sure(lambda: set(orders) <= set(pair.payments()), 5)
        ordering.cancel()
        assert not pair.paid_twice()

    run(scenario)


def test_a_deploy_adds_the_tie_breaker_and_another_removes_it():
    async def scenario():
        pair = Pair()
        pair.without_lock = {"a", "b"}
        await pair.open()

        async def deploy(name):
            await pair.leave(name)
            pair.without_lock ^= {name}
            pair.start(name)
            await asyncio.sleep(6)

        await deploy("a")
        assert "b has no tie-breaker" in pair.warnings("a")
        assert len(pair.voters("a")) == 1
        await deploy("b")
        assert pair.is_armed()
        await deploy("a")
        assert pair.voters("a") == "b"
        assert await pair.times_paid("ab") == 1

    run(scenario)


def test_a_pair_recovers_when_a_restored_copy_has_closed_its_register():
    async def scenario():
        pair = await Pair().arm()
        engine = pair.engine("a")
        key = engine.pairing.tie_breaker.key_of(engine.electorate.version)
        pair.locks.put(key, b"drill/journal", pair.locks.get(key).revision)
        await pair.sure(lambda: not pair.is_armed(), CHECK_S + 1)
        await pair.sure(pair.is_armed, CHECK_S + 10)
        pair.kill("a")
        assert await pair.times_paid("b") == 1

    run(scenario)


def test_the_loser_says_why_it_waits():
    async def scenario():
        pair = await Pair().arm()
        pair.kill("a")
        await pair.order("b")
        pair.kill("b")
        pair.start("a")
        await pair.sure(lambda: "has let the other voter go on alone" in pair.warnings("a"), 5)

    run(scenario)


@pytest.mark.parametrize("how", ["kill", "pause"])
def test_a_survivor_gives_no_wrong_advice_while_it_takes_over(how):
    async def scenario():
        pair = await Pair().arm()
        getattr(pair, how)("a")
        warnings = set()
        while pair.voters("b") != "b":
            warnings.add(pair.warnings("b"))
            if "a" not in {member.name for member in pair.engine("b").membership.view.members}:
                assert metric(pair, "b") == 0
            await asyncio.sleep(0.05)
        said = " ".join(warnings)
        assert "until the tie-breaker has decided" in said
        assert "roster recover" not in said
        assert "the others are a majority" not in said

    run(scenario)
