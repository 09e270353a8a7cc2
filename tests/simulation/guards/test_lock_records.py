"""What a lock service holds about fenced tasks: whose it is, how long it counts, who asks when."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest
from tests.runtime.harness import run
from tests.simulation.forgetting.forgetting import SOON
from tests.simulation.guards.guarded import Guarded, first_of

from actonce.core.lock_records import session_key, task_key
from actonce.core.settings import LAN
from actonce.lab.sim.feed import Feed
from actonce.lab.sim.world import SimWorld
from actonce.model.agent import Agent, GuardName
from actonce.tasks.executor import Executor


def test_what_failed_can_be_retried_while_the_service_is_told() -> None:
    async def scenario() -> None:
        cluster = Guarded("ab", "fenced")
        task = next(f"tries/k{n}" for n in range(1000) if first_of(f"tries/k{n}", "ab") == "a")
        await cluster.meet("ab")
        cluster.locks.slow_s["a"] = 0.3
        a = cluster.engine("a")
        cluster.submit("a", "tries", "hello", task.partition("/")[2])
        assert await cluster.until(lambda: a.ledger.task(task).done is not None and a.fenced.holds_of[task].busy, 10.0)
        cluster.fails = False
        a.commands.retry(task, lambda word: None)
        assert await cluster.until(lambda: len(cluster.feed.posts) == 1, 20.0)

    run(scenario)


def test_a_retry_that_could_not_begin_on_one_side_of_a_cut_begins_on_the_other() -> None:
    async def scenario() -> None:
        cluster = Guarded("ab", "fenced")
        task = next(f"tries/k{n}" for n in range(1000) if first_of(f"tries/k{n}", "ab") == "a")
        await cluster.meet("ab")
        a, b, cluster.fails_after_s = cluster.engine("a"), cluster.engine("b"), 6.0
        cluster.submit("a", "tries", "hello", task.partition("/")[2])
        await asyncio.sleep(1.0)
        cluster.network.cut({"a"}, {"b"})
        assert await cluster.until(lambda: "a has done it" in b.fenced.waiting(task), 20.0)
        cluster.locks.unreachable.add("a")
        await asyncio.sleep(5.0)
        cluster.fails = False
        a.commands.retry(task, lambda word: None)
        await asyncio.sleep(1.0)
        cluster.locks.unreachable.clear()
        cluster.network.heal()
        assert await cluster.until(lambda: len(cluster.feed.posts) == 1, 20.0)

    run(scenario)


def test_a_key_that_was_forgotten_is_a_new_task_at_the_service_too() -> None:
    async def scenario() -> None:
        cluster = Guarded("ab", "fenced", SOON)
        cluster.fails = False
        await cluster.meet("ab")
        for _ in range(2):
            cluster.submit("a", "tries", "hello", "k")
            assert await cluster.until(lambda: not any("tries/k" in e.ledger.tasks for e in cluster.live()), 60.0)
        assert len(cluster.feed.posts) == 2

    run(scenario)


def test_what_one_side_of_a_cut_has_done_the_other_does_not_do_when_it_hears_of_it_after_the_retention() -> None:
    async def scenario() -> None:
        cluster = Guarded("ab", "fenced", replace(LAN, retention_s=1.0))
        cluster.fails = False
        await cluster.meet("ab")
        cluster.network.cut({"a"}, {"b"})
        cluster.submit("a", "tries", "hello", "k")
        assert await cluster.until(lambda: len(cluster.feed.posts) == 1, 20.0)
        await asyncio.sleep(5.0)
        cluster.submit("b", "tries", "hello", "k")
        assert await cluster.until(lambda: "a has done it" in cluster.engine("b").fenced.waiting("tries/k"), 60.0)
        cluster.network.heal()
        assert await cluster.over("tries/k")
        assert len(cluster.feed.posts) == 1

    run(scenario)


@pytest.mark.slow
def test_what_the_other_side_has_done_does_not_take_the_turns_of_what_is_free() -> None:
    async def scenario() -> None:
        cluster = Guarded("ab", "fenced")
        cluster.fails, cluster.locks.delay_s, cluster.locks.slow_share = False, (0.02, 0.02), 0.0
        await cluster.meet("ab")
        await asyncio.sleep(1.0)
        cluster.network.cut({"a"}, {"b"})
        for name in "ab":
            for number in range(400):
                cluster.submit(name, "tries", "hello", f"k{number}")
            assert await cluster.until(lambda: len(cluster.feed.posts) == 400, 30.0)
        await asyncio.sleep(10.0)
        for kind, payload in (("tries", "hello"), ("thinks", 0.1)):
            cluster.submit("b", kind, payload, "later")
        done = cluster.engine("b").ledger.task
        assert await cluster.until(lambda: done("thinks/later").done is not None, 1.0)
        assert await cluster.until(lambda: done("tries/later").done is not None, 1.0)

    run(scenario)


def test_what_waits_for_a_slot_while_its_lease_is_lost_begins_under_the_next_one() -> None:
    async def scenario() -> None:
        cluster = Guarded("a", "fenced")
        cluster.fails, cluster.locks.slow_s["a"] = False, 0.2
        await cluster.meet("a")
        holds = cluster.engine("a").fenced.holds_of
        cluster.submit("a", "tries", "hello", "k")
        assert await cluster.until(lambda: "tries/k" in holds, 5.0)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Executor, "has_room", lambda self, kind, asking=0: False)
            assert await cluster.until(lambda: holds["tries/k"].ours, 5.0)
            del cluster.locks.registers[session_key("kevin", "a")]
            assert await cluster.until(lambda: holds["tries/k"].permit is None, 5.0)
        assert await cluster.until(lambda: len(cluster.feed.posts) == 1, 20.0)

    run(scenario)


def test_what_is_held_for_long_is_not_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("actonce.guards.fenced.WRITE_AGAIN_S", 5.0)

    async def scenario() -> None:
        cluster = Guarded("a", "fenced")
        cluster.fails_after_s = 60.0
        await cluster.meet("a")
        cluster.submit("a", "tries", "hello", "k")
        register = task_key("kevin", "tries/k")
        assert await cluster.until(lambda: register in cluster.locks.registers, 5.0)
        for _ in range(3):
            revision = cluster.locks.registers[register].revision
            await asyncio.sleep(7.0)
            assert cluster.locks.registers[register].revision > revision

    run(scenario)


class Upgraded(Guarded):
    """`a` runs the version before, in which the kind had no guard."""

    def _agent(self, world: SimWorld, feed: Feed) -> Agent:
        agent = super()._agent(world, feed)
        if world.name == "a":
            agent.tasks["tries"] = replace(agent.tasks["tries"], guard="available")
        return agent


@pytest.mark.parametrize(("guard", "far_s"), [("fenced", 0.0), ("majority", 0.0), ("majority", 0.05)])
def test_what_a_version_without_the_guard_delegates_is_granted_first_and_runs_once(
    guard: GuardName, far_s: float
) -> None:
    """Also where b is far from a, and hears what c granted it before it hears of the claim."""

    async def scenario() -> None:
        cluster = Upgraded("abc", guard, replace(LAN, slots=8), tuple("abc"))
        cluster.fails = False
        await cluster.meet("abc")
        cluster.network.slow_s[frozenset("ab")] = far_s
        keys = [f"k{n}" for n in range(40) if first_of(f"tries/k{n}", "abc") == "a"]
        for key in keys:
            cluster.submit("a", "tries", "hello", key)
        assert await cluster.until(lambda: len({*cluster.feed.keys()}) == len(keys), 20.0)
        await asyncio.sleep(1.0)
        assert len(cluster.feed.posts) == len(keys)
        assert len({post.replica for post in cluster.feed.posts}) > 1

    run(scenario)
