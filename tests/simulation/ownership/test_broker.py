"""Replicas whose links run through a broker that fails. Without the isolation rule each would run every task."""

import asyncio

import pytest
from tests.runtime.harness import run
from tests.simulation.mesh import GIVEN_UP_S, Mesh, Plan

from actonce.core.settings import LAN
from actonce.facade.queries import Queries
from actonce.mesh.death_proof import DeathProver
from actonce.mesh.isolation import Isolation
from actonce.mesh.membership import Membership
from actonce.sim.broker import SimBroker

pytestmark = pytest.mark.modes(guard="available")

KEYS = [f"m{number}" for number in range(6)]


async def busy_mesh(seed, names="abc", direct=()):
    """Every replica knows every task, and most handlers are still at work."""
    mesh = Mesh(seed, names, Plan(work_s=(0.1, 1.0)))
    mesh.one_host = False
    broker = SimBroker(mesh, direct=direct)
    await mesh.form()
    for key in KEYS:
        mesh.ask(key)
    await asyncio.sleep(mesh.dice("start").uniform(0.05, 0.3))
    return mesh, broker


async def outage(seed, how, for_s, apart_s):
    """All lose the broker, and find it again one after the other."""
    mesh, broker = await busy_mesh(seed)
    getattr(broker, how)(*mesh.names)
    await asyncio.sleep(for_s)
    for name in mesh.dice("order").sample(mesh.names, 3):
        broker.reconnect(name)
        await asyncio.sleep(apart_s)
    await check_undisturbed(mesh)


async def nodes_return_before_their_routes(seed):
    """Each replica has a node again, and for a while the nodes do not have each other."""
    mesh, broker = await busy_mesh(seed)
    broker.disconnect(*mesh.names)
    await asyncio.sleep(GIVEN_UP_S)
    broker.reconnect(*mesh.names)
    mesh.network.cut({"a"}, {"b"}, {"c"})
    await asyncio.sleep(2 * GIVEN_UP_S)
    mesh.network.heal()
    await check_undisturbed(mesh)


async def check_undisturbed(mesh):
    assert await mesh.quiet(), mesh.story()
    assert set(mesh.runs().values()) == {1}, f"a task ran twice: {mesh.story()}"
    await mesh.check_once(KEYS)
    assert await mesh.formed(), mesh.story()


@pytest.mark.parametrize("how", ["disconnect", "hang"])
@pytest.mark.seeds(quick=[0], soak=[1])
def test_an_outage_duplicates_nothing(how, seed):
    run(outage, seed, how, 2 * GIVEN_UP_S, 2 * GIVEN_UP_S)


@pytest.mark.slow
@pytest.mark.parametrize("how", ["disconnect", "hang"])
@pytest.mark.parametrize("for_s", [0.05, 0.8, 1.4])
def test_a_short_outage_duplicates_nothing(how, for_s):
    run(outage, 7, how, for_s, 0.1)


def test_a_replica_that_is_back_waits_for_the_others():
    run(nodes_return_before_their_routes, 0)


@pytest.mark.slow
def test_an_outage_is_no_wait_to_start_alone():
    run(outage, 0, "disconnect", LAN.start_alone_after_s + 2, 1.0)


async def one_loses_it(seed):
    mesh, broker = await busy_mesh(seed)
    broker.disconnect("c")
    await asyncio.sleep(2 * LAN.tick_s)
    isolated_at = mesh.loop.time()
    assert Queries(mesh.engine("c")).warnings()[0].startswith("the broker nats://simulated:4222/mesh is unreachable")
    assert mesh.engine("c").gate.until < mesh.world("c").now()
    await asyncio.sleep(LAN.suspicion_s / 2)
    assert mesh.engine("c").me in mesh.engine("a").membership.in_play(), "it was declared dead without a wait"
    assert await mesh.until(lambda: not mesh.engine("a").claims.open, 30), mesh.story()
    assert not [start for start in mesh.started if start.replica == "c" and start.at > isolated_at]
    broker.reconnect("c")
    await mesh.check_once(KEYS)
    assert await mesh.formed(), mesh.story()


@pytest.mark.seeds(quick=[0], soak=[1])
def test_the_others_take_over_from_one_that_loses_the_broker(seed):
    run(one_loses_it, seed)


def test_replicas_that_are_all_linked_directly_go_on_and_take_over():
    async def scenario():
        mesh, broker = await busy_mesh(0, direct=["ab", "ac", "bc"])
        broker.disconnect(*mesh.names)
        mesh.cut("c", "a")
        mesh.cut("c", "b")
        mesh.kill("c")
        assert await mesh.until(lambda: not mesh.engine("a").claims.open, 30), mesh.story()
        assert "only its direct links" in Queries(mesh.engine("a")).warnings()[0]

    run(scenario)


@pytest.mark.parametrize("name", ["a", "c"])
def test_a_replica_without_the_broker_goes_on_through_a_relay(name):
    async def scenario():
        mesh, broker = await busy_mesh(0, direct=[(name, "b")])
        broker.disconnect(name)
        await asyncio.sleep(2 * GIVEN_UP_S)
        assert "only its direct links" in Queries(mesh.engine(name)).warnings()[0]
        await check_undisturbed(mesh)

    run(scenario)


async def a_linked_pair_loses_it(seed, how):
    """The third replica has the broker, and rightly gives the pair up."""
    mesh, broker = await busy_mesh(seed, direct=["ab"])
    getattr(broker, how)("a", "b")
    await asyncio.sleep(LAN.contact_window_s)
    for _ in range(round(3 * GIVEN_UP_S / LAN.tick_s)):
        await asyncio.sleep(LAN.tick_s)
        for name in "ab":
            assert mesh.engine(name).gate.until < mesh.world(name).now(), f"both sides act: {mesh.story()}"
    assert await mesh.until(lambda: not mesh.engine("c").claims.open, 30), mesh.story()
    broker.reconnect("a", "b")
    await mesh.check_once(KEYS)
    assert await mesh.formed(), mesh.story()


@pytest.mark.parametrize("how", ["disconnect", "hang"])
@pytest.mark.seeds(quick=[0], soak=[1])
def test_a_direct_link_does_not_make_a_second_side(how, seed):
    run(a_linked_pair_loses_it, seed, how)


@pytest.mark.slow
@pytest.mark.parametrize("how", ["disconnect", "hang"])
def test_an_outage_between_two_linked_pairs_duplicates_nothing(how):
    async def scenario():
        mesh, broker = await busy_mesh(0, "abcd", direct=["ab", "cd"])
        getattr(broker, how)(*mesh.names)
        await asyncio.sleep(3 * GIVEN_UP_S)
        broker.reconnect(*mesh.names)
        await check_undisturbed(mesh)

    run(scenario)


@pytest.mark.slow
def test_a_death_during_the_outage_is_taken_over_afterwards():
    async def scenario():
        mesh, broker = await busy_mesh(1)
        broker.disconnect(*mesh.names)
        mesh.kill("b")
        await asyncio.sleep(2 * GIVEN_UP_S)
        broker.reconnect(*mesh.names)
        await mesh.check_once(KEYS)

    run(scenario)


def test_planted_no_isolation_is_caught(bug_patch):
    bug_patch.setattr(Isolation, "tick", lambda self: None)
    with pytest.raises(AssertionError, match="a task ran twice"):
        run(outage, 0, "disconnect", 2 * GIVEN_UP_S, 2 * GIVEN_UP_S)


def test_planted_trust_in_any_direct_link_is_caught(bug_patch):
    bug_patch.setattr(Isolation, "_misses_a_brokered_member", lambda self: False)
    with pytest.raises(AssertionError, match="both sides act"):
        run(a_linked_pair_loses_it, 0, "disconnect")


def test_planted_no_catch_up_is_caught(bug_patch):
    bug_patch.setattr(Membership, "_unsettle", lambda self, why: None)
    with pytest.raises(AssertionError, match="a task ran twice"):
        run(nodes_return_before_their_routes, 0)


def test_planted_trust_in_the_brokers_refusal_is_caught(bug_patch):
    bug_patch.setattr(DeathProver, "_can_refuse", lambda self, address: True)
    with pytest.raises(AssertionError, match="declared dead without a wait"):
        run(one_loses_it, 0)
