"""A handler that holds the GIL is named and finishes once, and does not freeze one replica after the other."""

from __future__ import annotations

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, broken, run
from tests.simulation.mesh import GIVEN_UP_S

from actonce.core.ownership import owner
from actonce.facade.status.reporting import degraded, explain, status
from actonce.sim.feed import FeedSink
from actonce.tasks.poison.deaths import Poison
from actonce.tasks.poison.engine_stalls import STALLS_MAX, EngineStalls
from actonce.tasks.poison.stall_holds import HOST_UP_S, StallHolds
from actonce_crdt import unpack_value

BAD = "bad/1"
INNOCENTS = 9


class Frozen(Lab):
    """`bad` holds the GIL in a step. `good` only takes its time."""

    def __init__(self, seed, names="abc", *, hold_s=5.0, growth_s=0.0, work_s=4.0, is_certain=True, guard="available"):
        super().__init__(self._agent, names, seed=seed, roster=tuple(names) if guard == "majority" else ())
        self.hold_s = hold_s
        self.growth_s = growth_s
        """Each stall is this much longer than the one before, so its replica wakes long after the others."""
        self.work_s = work_s
        self.is_certain = is_certain
        self.guard = guard
        self.froze = []

    def _agent(self, world, feed):
        agent = new_agent("kevin", guard=self.guard)
        agent.sink("room", FeedSink(feed, world))
        if self.guard == "fenced":
            agent.lock("nats://locks:4222/bucket")

        @agent.task("bad", guard=self.guard)
        async def bad(ctx, payload):
            async def hold():
                hold_s = self.hold_s + self.growth_s * len(self.froze)
                self.froze.append(world.name)
                await self.hold_gil(world, ctx.task, hold_s, is_certain=self.is_certain)

            await ctx.step("hold", hold)
            await ctx.post("room", "bad")

        @agent.task("good")
        async def good(ctx, payload):
            await anyio.sleep(self.work_s)
            await world.alive()
            await ctx.post("room", "good")

        return agent

    async def begin(self):
        await self.meet()
        await anyio.sleep(2.0)
        for number in range(INNOCENTS):
            self.submit("a", "good", None, str(number))
        await anyio.sleep(0.5)
        first = owner(BAD, [engine.me for engine in self.live()], lambda member: True).name
        self.submit(min(self.nodes.keys() - {first}), "bad", None, "1")

    def outcome(self, task):
        return self.live()[0].ledger.task(task).done

    def innocents_are_done(self):
        return all(self.outcome(f"good/{number}").ok for number in range(INNOCENTS))

    def runner_of(self, task):
        return next((e for e in self.live() if task in e.executor.running and not e.world.paused), None)


async def cascade(seed, **options):
    mesh = Frozen(seed, **options)
    await mesh.begin()
    await mesh.until(lambda: bool(mesh.froze), 10.0)
    await mesh.done(6 * mesh.hold_s)
    return mesh


@pytest.mark.parametrize(
    ("seed", "options"),
    [
        (1, {"growth_s": 6.0}),
        (2, {"is_certain": False}),
        (3, {"names": "ab"}),
        *(
            pytest.param(*case, marks=pytest.mark.slow)
            for case in [
                (4, {"hold_s": 45.0}),
                (5, {"guard": "majority"}),
                (6, {"names": "abcde"}),
                (7, {"hold_s": 2.5}),
            ]
        ),
    ],
)
def test_the_task_finishes_once_and_freezes_at_most_two_replicas(seed, options):
    async def scenario():
        mesh = await cascade(seed, **options)
        assert len(mesh.froze) <= 2
        assert mesh.outcome(BAD).ok
        assert mesh.innocents_are_done()
        assert [post.key for post in mesh.feed.posts].count(f"{BAD}/#1") == 1
        assert not broken(mesh)
        stalled = mesh.engine(mesh.froze[0])
        assert status(stalled)["stalls"] == {
            "count": 1,
            "seconds": pytest.approx(mesh.hold_s, abs=0.1),
            "longest_s": pytest.approx(mesh.hold_s, abs=0.1),
            "gil": 1,
            "task": BAD if mesh.is_certain else None,
        }
        for engine in mesh.live() if mesh.is_certain else [stalled]:
            assert any("held the GIL" in text and BAD in text for text in degraded(engine))
            assert any("held the GIL" in text for text in explain(engine, BAD)["notes"])

    run(scenario)


def test_the_third_replica_waits_while_the_first_wakes_and_dials_again():
    async def scenario():
        mesh = Frozen(1, hold_s=6.0, growth_s=6.0)
        await mesh.begin()
        assert await mesh.until(lambda: bool(mesh.froze), 10.0)
        wakes_at = anyio.current_time() + mesh.hold_s
        assert await mesh.until(lambda: len(mesh.froze) == 2, 5.0)
        (third,) = mesh.nodes.keys() - set(mesh.froze)
        holds = mesh.engine(third).stall_holds
        assert await mesh.until(lambda: any(holds.warnings()), 5.0)
        await anyio.sleep_until(wakes_at - 0.3)  # so the third looks once while there is no link
        mesh.network.hosts[third].links[mesh.froze[0]].close()
        await mesh.done(40.0)
        assert (len(mesh.froze), mesh.outcome(BAD).ok) == (2, True)

    run(scenario)


def without_suspects_after_silence(self, members, tasks):
    self._members = members


@pytest.mark.parametrize(
    "bug",
    [
        (StallHolds, "_fell_before", lambda *_: None),
        (EngineStalls, "longest_s", lambda *_: 0.0),
        (Poison, "scan", without_suspects_after_silence),
    ],
    ids=lambda bug: bug[1],
)
def test_each_rule_is_needed(bug, bug_patch):
    bug_patch.setattr(*bug)

    async def scenario():
        mesh = await cascade(1, growth_s=6.0)
        assert len(mesh.froze) > 2

    run(scenario)


@pytest.mark.slow
def test_a_task_that_never_lets_go_spares_the_last_replica_and_can_be_cancelled():
    async def scenario():
        mesh = Frozen(1, hold_s=10_000.0)
        await mesh.begin()
        await anyio.sleep(HOST_UP_S + 5)
        (last,) = (mesh.engine(name) for name in mesh.nodes.keys() - set(mesh.froze))
        assert any("are not taken over" in text and BAD in text for text in degraded(last))
        assert "fell silent with it" in explain(last, BAD)["waits"]
        mesh.submit(last.me.name, "good", None, "later")
        assert await mesh.until(lambda: last.ledger.task("good/later").done is not None, 10.0)
        mesh.cancel(last.me.name, BAD)
        for name in mesh.froze:
            mesh.kill(name)
        assert await mesh.done()
        assert mesh.outcome(BAD).how == "cancelled"
        assert mesh.innocents_are_done()

    run(scenario)


@pytest.mark.slow
def test_a_task_that_loses_its_claim_in_every_stall_is_set_aside_with_advice(monkeypatch):
    monkeypatch.setattr(EngineStalls, "longest_s", lambda *_: 0.0)  # as if each stall outlasted the patience

    async def scenario():
        mesh = Frozen(1, growth_s=6.0)
        await mesh.begin()
        await anyio.sleep(1.0)
        assert await mesh.done(120.0)
        done = mesh.outcome(BAD)
        assert done.how == "aside"
        assert 'executor="process"' in unpack_value(done.result)
        assert len(mesh.froze) >= STALLS_MAX
        assert mesh.innocents_are_done()

        mesh.hold_s = 0.1
        mesh.growth_s = 0.0
        assert await mesh.whole()
        mesh.engine("a").commands.retry(BAD, lambda outcome: None)
        assert await mesh.until(lambda: (done := mesh.outcome(BAD)) is not None and done.ok, 30.0)

    run(scenario)


@pytest.mark.slow
def test_a_fenced_task_whose_lease_ends_in_the_stall_comes_to_an_end():
    async def scenario():
        mesh = Frozen(1, guard="fenced", hold_s=25.0)
        await mesh.begin()
        await anyio.sleep(1.0)
        assert await mesh.done(200.0)
        assert len(mesh.froze) <= STALLS_MAX + 1
        assert mesh.innocents_are_done()

    run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["stop", "suspend", "cut"])
def test_a_task_whose_replicas_are_paused_or_cut_off_again_and_again_is_not_blamed(fault):
    async def scenario():
        mesh = Frozen(1, work_s=15.0)
        mesh.one_host = False
        await mesh.meet()
        mesh.submit("a", "good", None, "1")
        for _ in range(STALLS_MAX + 1):
            assert await mesh.until(lambda: mesh.runner_of("good/1") is not None, 10.0)
            name = mesh.runner_of("good/1").me.name
            links = [pair for other in mesh.nodes.keys() - {name} for pair in ((name, other), (other, name))]
            if fault == "cut":
                for pair in sorted(links):
                    mesh.cut(*pair)
            else:
                mesh.pause(name, suspend=fault == "suspend")
            await anyio.sleep(GIVEN_UP_S + 1.0)
            if fault == "cut":
                for pair in sorted(links):
                    mesh.uncut(*pair)
            else:
                mesh.resume(name)
            assert await mesh.whole()
        assert await mesh.done()
        assert mesh.outcome("good/1").ok
        for engine in mesh.live():
            assert (status(engine)["stalls"]["gil"], degraded(engine)) == (0, [])
        assert any(status(engine)["stalls"]["count"] for engine in mesh.live()) == (fault != "cut")

    run(scenario)


@pytest.mark.parametrize("one_host", [True, False])
def test_after_two_stopped_replicas_the_third_takes_over_once_it_knows_better(one_host):
    async def scenario():
        mesh = Frozen(1, work_s=5.0)
        mesh.one_host = one_host
        await mesh.meet()
        mesh.submit("a", "good", None, "1")
        stopped = []
        for _ in range(2):
            assert await mesh.until(lambda: mesh.runner_of("good/1") is not None, 10.0)
            await anyio.sleep(0.2)
            stopped.append(mesh.runner_of("good/1").me.name)
            mesh.pause(stopped[-1])
        assert await mesh.until(lambda: mesh.runner_of("good/1") is not None, 4.0) == one_host
        mesh.resume(stopped[0])
        assert await mesh.until(lambda: mesh.engine(stopped[0]).ledger.task("good/1").done is not None, 15.0)

    run(scenario)


@pytest.mark.slow
def test_status_names_why_a_held_task_does_not_start():
    async def scenario():
        mesh = Frozen(1, hold_s=10_000.0)
        await mesh.begin()
        await mesh.lapse(30)
        [last] = mesh.nodes.keys() - set(mesh.froze)
        rows = status(mesh.engine(last))["overdue"]
        assert {row["cause"] for row in rows} == {"stall_suspect"}
        assert BAD in [row["task"] for row in rows]  # so is a task that ran beside it

    run(scenario)
