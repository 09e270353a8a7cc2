"""Replicas that are paused or cut off, shorter and longer than the others wait for them."""

import asyncio
import math
from collections import Counter
from functools import partial

import pytest
from tests.runtime.harness import run
from tests.simulation.mesh import GIVEN_UP_S, Mesh, Plan
from tests.simulation.ownership.gate import StoppedAtTheGate, paused_at_the_gate

from actonce.core.settings import LAN, Settings
from actonce.sim.feed import FeedSink

pytestmark = pytest.mark.modes(guard="available")

SHORT_S = GIVEN_UP_S - LAN.heartbeat_s - LAN.tick_s - 0.05
"""A silence that nobody takes for a death, whenever in the rhythm of heartbeats it begins."""


@pytest.mark.promise("A replica freezes")
@pytest.mark.seeds(quick=[0], soak=range(1, 8))
def test_a_pause_at_the_gate_longer_than_the_grace(seed: int) -> None:
    mesh = run(paused_at_the_gate, seed)
    assert StoppedAtTheGate.refused >= 1, mesh.story()
    assert not mesh.twice(), mesh.story()
    assert [post.replica for post in mesh.feed.posts] != ["b"], mesh.story()
    attempts = {(start.replica, start.attempt) for start in mesh.started}  # a task that has paused is replayed
    assert len(attempts) == 2, mesh.story()


@pytest.mark.seeds(quick=[0], soak=range(1, 8))
def test_a_pause_of_a_replica_that_works_leads_to_a_takeover(seed: int) -> None:
    async def scenario() -> None:
        mesh = Mesh(seed, "abc", Plan(work_s=(0.5, 0.5)))
        await mesh.form()
        key = mesh.key_of("b")
        mesh.ask(key)
        await asyncio.sleep(0.2)
        mesh.world("b").pause()
        await asyncio.sleep(GIVEN_UP_S + 0.3)
        assert len(mesh.started) == 2, mesh.story()
        mesh.world("b").resume()
        await mesh.check_once([key])
        assert await mesh.formed(), mesh.story()

    run(scenario)


@pytest.mark.seeds(quick=[0], soak=range(1, 8))
def test_a_pause_shorter_than_the_grace_changes_nothing(seed: int) -> None:
    async def scenario() -> None:
        mesh = Mesh(seed, "abc", Plan(work_s=(0.5, 0.5)))
        await mesh.form()
        keys = [mesh.key_of("b"), mesh.key_of("a"), mesh.key_of("c")]
        for key in keys:
            mesh.ask(key)
        await asyncio.sleep(0.2)
        mesh.world("b").pause()
        await asyncio.sleep(SHORT_S)
        mesh.world("b").resume()
        await mesh.check_once(keys)
        assert set(mesh.runs().values()) == {1}, mesh.story()

    run(scenario)


@pytest.mark.promise("A short partition")
@pytest.mark.seeds(slow=[0], soak=range(1, 12))
@pytest.mark.parametrize("sides", [("a", "bc"), ("ab", "cd"), ("a", "b")], ids=str)
def test_a_cut_shorter_than_the_grace_doubles_nothing(sides: tuple[str, str], seed: int) -> None:
    async def scenario() -> None:
        mesh, keys = Mesh(seed, "".join(sides)), [f"m{index}" for index in range(30)]
        await mesh.form()
        rng = mesh.dice("cut")
        for index, key in enumerate(keys):
            if index == 10:
                mesh.network.cut(set(sides[0]), set(sides[1]))
                asyncio.get_running_loop().call_later(rng.uniform(0.1, SHORT_S), mesh.network.heal)
            mesh.ask(key, *rng.sample(mesh.names, rng.randint(1, len(mesh.names))))
            await asyncio.sleep(rng.uniform(0, 0.05))
        await mesh.check_once(keys)
        assert set(mesh.runs().values()) == {1}, mesh.story()
        assert not mesh.lost()

    run(scenario)


@pytest.mark.promise("runs at most once on each side")
@pytest.mark.seeds(slow=[0], soak=range(1, 6))
@pytest.mark.parametrize("sides", [("a", "bc"), ("a", "b"), ("ab", "cd")], ids=str)
def test_a_longer_partition_acts_once_per_side_and_converges(sides: tuple[str, str], seed: int) -> None:
    async def scenario() -> None:
        mesh, keys = Mesh(seed, "".join(sides)), [f"m{index}" for index in range(10)]
        await mesh.form()
        mesh.network.cut(set(sides[0]), set(sides[1]))
        for key in keys:
            mesh.ask(key)
        await asyncio.sleep(GIVEN_UP_S + 1.0)
        mesh.network.heal()
        assert await mesh.quiet(), mesh.story()
        assert await mesh.formed(), mesh.story()
        per_side = Counter((post.key, post.replica in sides[0]) for post in mesh.feed.posts)
        assert set(per_side.values()) == {1}, mesh.story()
        assert len(per_side) == 2 * len(keys), "both sides go on"
        more = [f"after-{index}" for index in range(10)]
        for key in more:
            mesh.ask(key)
        assert await mesh.quiet(), mesh.story()
        once = Counter(post.key for post in mesh.feed.posts if "after" in post.key)
        assert once == Counter(f"reply/{key}/#1" for key in more), mesh.story()
        assert not mesh.lost()
        assert not mesh.failures

    run(scenario)


@pytest.mark.promise("a deduplicating sink performs it once even in a long partition")
def test_a_deduplicating_service_acts_once_although_both_sides_of_a_long_partition_send() -> None:
    async def scenario() -> None:
        mesh = Mesh(1, "ab", Plan(make_sink=partial(FeedSink, can_lookup=False, dedupe_window_s=math.inf)))
        await mesh.form()
        mesh.network.cut({"a"}, {"b"})
        mesh.ask("m")
        await asyncio.sleep(GIVEN_UP_S + 1.0)
        mesh.network.heal()
        assert await mesh.quiet(), mesh.story()
        assert list(mesh.runs().values()) == [2], "both sides go on"
        assert len(mesh.feed.posts) == 1, mesh.story()

    run(scenario)


@pytest.mark.seeds(quick=[0], soak=range(1, 4))
def test_one_direction_cut_shorter_than_the_grace(seed: int) -> None:
    async def scenario() -> None:
        mesh, keys = Mesh(seed, "abc"), [f"m{index}" for index in range(20)]
        await mesh.form()
        mesh.network.cuts.add(("b", "a"))
        asyncio.get_running_loop().call_later(SHORT_S, mesh.network.heal)
        for key in keys:
            mesh.ask(key)
            await asyncio.sleep(0.05)
        await mesh.check_once(keys)
        assert set(mesh.runs().values()) == {1}, mesh.story()

    run(scenario)


def test_nobody_acts_out_of_contact_while_the_other_may_still_be_there() -> None:
    async def scenario() -> None:
        settings = Settings(contact_window_s=LAN.suspicion_s / 2)
        mesh = Mesh(1, "ab", settings=settings)
        await mesh.form()
        mesh.network.cut({"a"}, {"b"})
        await asyncio.sleep(settings.contact_window_s + 0.01)
        mesh.ask("m")
        await asyncio.sleep(settings.suspicion_s - settings.contact_window_s - 3 * settings.heartbeat_s)
        assert mesh.started == [], mesh.story()
        mesh.network.heal()
        await mesh.check_once(["m"])

    run(scenario)
