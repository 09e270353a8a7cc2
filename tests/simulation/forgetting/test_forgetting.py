"""Outcomes that are forgotten within seconds, and replicas that were away for longer."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import pytest
from tests.agents import new_agent
from tests.runtime.facade import listed
from tests.runtime.features.effects.room import Room
from tests.runtime.harness import Lab
from tests.simulation.forgetting.forgetting import FAR, FORGET_AFTER_S, NEAR, RETENTION_S, SOON, run
from tests.simulation.forgetting.memory_checkers import all_forgotten, never_again, until_all_forgotten
from tests.simulation.guards.guarded import Guarded, first_of
from tests.simulation.mesh import Mesh

from actonce.core.ownership import owner
from actonce.core.values.payloads import pack_payload
from actonce.engine.context import Context
from actonce.engine.engine import Engine
from actonce.facade.status import reporting
from actonce.facade.status.health import troubles
from actonce.mesh import compaction as compactor
from actonce.sim.cluster import simulate
from actonce.storage.residency import Residency
from actonce.tasks.readiness import Terms
from actonce_crdt import stamp_wall_s
from actonce_crdt.horizon import state as horizon

SCENARIOS = (
    pytest.param(replace(FAR, seconds=8.0, tasks=12), id="short"),
    pytest.param(NEAR, id="near", marks=pytest.mark.soak),
    pytest.param(FAR, id="far", marks=pytest.mark.soak),
)
FORGOTTEN_S = RETENTION_S + 3 * FORGET_AFTER_S
HOUR_S = 3600.0
Patch = pytest.MonkeyPatch


@pytest.mark.parametrize("scenario", SCENARIOS)
@pytest.mark.seeds(slow=[0], release=[551517954])
def test_nothing_begins_again_whoever_was_away(seed, scenario):
    assert run(seed, scenario).violations == []


@contextmanager
def cut_off(mesh: Mesh, name: str) -> Iterator[None]:
    """Nothing passes between this replica and the others."""
    links = [link for other in mesh.names if other != name for link in ((other, name), (name, other))]
    for link in links:
        mesh.cut(*link)
    yield
    for link in links:
        mesh.uncut(*link)


class Long:
    """`c` took `both` and `mine` while it was cut off, and was away until `both` was done and forgotten by a and b."""

    def __init__(self, seed: int) -> None:
        self.mesh = Mesh(seed, "abc", settings=SOON)

    async def make(self) -> None:
        mesh = self.mesh
        await mesh.form()
        with cut_off(mesh, "c"):
            mesh.ask("both", "c")
            mesh.ask("mine", "c")
            await asyncio.sleep(0.5)
            mesh.kill("c")
            mesh.ask("both", "a")
            assert await mesh.until(lambda: "reply/both" in mesh.history.outcomes, 10.0)
            assert await until_all_forgotten(mesh, FORGOTTEN_S), list(all_forgotten(mesh))
        mesh.start("c")
        assert await mesh.formed()
        await asyncio.sleep(2.0)

    def begun(self, key: str) -> int:
        return sum(start.task == f"reply/{key}" for start in self.mesh.started)


def after_long(check: Callable[[Long], None], seed: int = 1) -> None:
    async def scenario() -> None:
        long = Long(seed)
        await long.make()
        check(long)
        await asyncio.sleep(1.0)
        assert not long.mesh.failures

    simulate(scenario)


@pytest.mark.modes(guard="available")
def test_what_was_forgotten_does_not_begin_again_when_its_copy_comes_back() -> None:
    def check(long: Long) -> None:
        assert long.begun("both") == 1
        assert long.begun("mine") == 0
        for engine in long.mesh.live():
            assert sorted(engine.ledger.state.late) == ["reply/both", "reply/mine"]
            done = engine.ledger.state.tasks["reply/mine"].done
            assert done is not None
            assert (done.ok, done.how) == (False, "late")
            told = [text for text in troubles(engine) if "2 tasks arrived after their outcomes" in text]
            assert len(told) == 1
            assert "submitted at c" in told[0]
            assert reporting.status(engine)["tasks"]["late"] == 2
            assert sorted(row["task"] for row in listed.dead(engine, 10)) == ["reply/both", "reply/mine"]

    after_long(check)


def late_tasks_pass(patch):
    """What comes from below a floor counts like anything else."""
    patch.setattr(horizon, "passes", lambda task, stamp, reopened, floors: True)


@pytest.mark.slow
def test_without_floors_it_would(bug_patch: Patch) -> None:
    late_tasks_pass(bug_patch)

    def check(long: Long) -> None:
        assert long.begun("both") == 2
        assert any(text.startswith("reply/both: began on") for text in never_again(long.mesh))

    after_long(check)


@pytest.mark.modes(guard="available")
def test_a_late_task_runs_when_a_person_says_so() -> None:
    async def scenario() -> None:
        long = Long(2)
        await long.make()
        engine: Engine = long.mesh.live()[0]
        assert engine.world is not None
        engine.commands.retry("reply/mine", lambda word: None)
        assert await long.mesh.until(lambda: long.begun("mine") == 1, 10.0)
        assert await long.mesh.until(lambda: "reply/mine" in long.mesh.history.outcomes, 10.0)
        assert long.begun("both") == 1

    simulate(scenario)


@pytest.mark.slow
def test_the_log_of_a_replica_that_is_gone_is_looked_after() -> None:
    async def scenario() -> None:
        mesh = Mesh(3, "abc", settings=SOON)
        await mesh.form()
        for number in range(20):
            mesh.ask(f"m{number}")
        assert await mesh.until(lambda: len(mesh.history.outcomes) == 20, 20.0)
        mesh.kill("c")
        left = mesh.live()[0].ledger.document
        assert left.count("c") > 20
        assert await until_all_forgotten(mesh, 2 * FORGOTTEN_S), list(all_forgotten(mesh))
        assert await mesh.until(lambda: left.count("c") == 0, FORGOTTEN_S)
        assert not mesh.failures
        mesh.start("c")
        assert await mesh.formed()
        assert await mesh.until(mesh.converged, 5.0)

    simulate(scenario)


def test_replicas_that_are_restarted_each_day_look_after_the_log_of_one_that_is_gone() -> None:
    """As by a new version: none of them is ever up for as long as `forget_after_s`."""

    async def scenario() -> None:
        mesh = Mesh(3, "abc", settings=SOON)
        await mesh.form()
        for number in range(20):
            mesh.ask(f"m{number}")
        assert await mesh.until(lambda: len(mesh.history.outcomes) == 20, 20.0)
        mesh.kill("c")
        assert await mesh.formed()
        for name in "ab" * 5:
            await asyncio.sleep(FORGET_AFTER_S / 4)
            mesh.restart(name)
            assert await mesh.formed()
        assert mesh.engine("a").ledger.document.count("c") == 0
        assert not mesh.failures

    simulate(scenario)


@pytest.mark.slow
def test_a_log_that_grows_fast_is_shortened_as_fast(monkeypatch: Patch) -> None:
    """More comes in a turn than `FRONT`: a pass that took no more in a turn would end with a log that has grown."""
    monkeypatch.setattr(compactor, "FRONT", 2)
    monkeypatch.setattr(compactor.Compactor, "pass_min", 32)

    async def scenario() -> tuple[int, int]:
        mesh = Mesh(5, "ab", settings=replace(SOON, retention_s=0.5, forget_after_s=1.0))
        await mesh.form()
        for number in range(320):
            mesh.ask(f"m{number}", "ab"[number % 2])
            await asyncio.sleep(1 / 40)
        state, document = mesh.live()[0].ledger.state, mesh.live()[0].ledger.document
        return document.entry_count, len(state.tasks)

    entries, tasks = simulate(scenario)
    assert tasks < 160, "half of all that were done"
    assert entries < 960


@pytest.mark.slow
def test_all_is_forgotten_wherever_passes_begin_and_end(monkeypatch: Patch) -> None:
    """The entries of a task, its effect among them, go in several turns, and some were written again in between."""
    monkeypatch.setattr(compactor, "FRONT", 5)
    monkeypatch.setattr(compactor.Compactor, "pass_min", 8)

    async def scenario() -> list[str]:
        mesh = Mesh(7, "abc", settings=replace(SOON, retention_s=0.5, forget_after_s=1.0))
        await mesh.form()
        for number in range(300):
            mesh.ask(f"m{number}", "abc"[number % 3])
            if number % 30 == 29:
                await asyncio.sleep(0.4)
        await until_all_forgotten(mesh, 20.0)
        return [*all_forgotten(mesh), *(task for engine in mesh.live() for task in engine.ledger.state.tasks)]

    assert simulate(scenario) == []


def test_a_parent_that_failed_finds_its_children_done_when_it_is_tried_again() -> None:
    agent, room = new_agent("kevin"), Room()
    agent.sink("room", room)

    @agent.task("child")
    async def child(ctx: Context, payload: Any) -> Any:
        return await ctx.post("room", "once")

    @agent.task("parent", retries=0, retention="1h")
    async def parent(ctx: Context, payload: Any) -> Any:
        found = await ctx.gather(await ctx.spawn("child", None))
        if ctx.attempt == 1:
            raise ValueError("not yet")
        return found

    async def scenario() -> None:
        lab = Lab(agent, "ab", SOON)
        engine = await lab.form()
        assert (await lab.outcome("parent"))[0] is False
        await lab.until(lambda: "child/parent/k>#1" not in engine.ledger.state.tasks, FORGOTTEN_S)
        engine.commands.retry("parent/k", lambda word: None)
        await lab.sure(lambda: lab.state("parent/k").reopen is not None and not engine.claims.open)
        done = lab.state("parent/k").done
        assert done is not None
        assert done.ok
        assert len(room.sent) == 1

    simulate(scenario)


def test_a_task_that_failed_finds_what_it_comes_after_when_it_is_tried_again() -> None:
    agent = new_agent("kevin")

    @agent.task("first")
    async def first(ctx: Context, payload: Any) -> Any:
        return "found"

    @agent.task("second", retries=0, retention="1h")
    async def second(ctx: Context, payload: Any) -> Any:
        if ctx.attempt == 1:
            raise ValueError("not yet")
        return await ctx.gather("first/k")

    async def scenario() -> None:
        lab = Lab(agent, "ab", SOON)
        engine = await lab.form()
        terms = Terms(after=("first/k",))
        engine.inbox.submit("second", pack_payload("the payload", None), "k", lambda submitted: None, terms)
        assert (await lab.outcome("first"))[0]
        await lab.sure(lambda: lab.state("second/k").done is not None)
        await lab.until(lambda: "first/k" not in engine.ledger.state.tasks, FORGOTTEN_S)
        engine.commands.retry("second/k", lambda word: None)
        await lab.sure(lambda: lab.state("second/k").reopen is not None and not engine.claims.open)
        done = lab.state("second/k").done
        assert done is not None
        assert done.ok

    simulate(scenario)


def test_a_key_is_new_again_after_its_retention_and_not_before() -> None:
    async def scenario() -> None:
        mesh = Mesh(4, "ab", settings=SOON)
        await mesh.form()
        mesh.ask("m")
        assert await mesh.until(lambda: len(mesh.history.outcomes) == 1, 10.0)
        await asyncio.sleep(RETENTION_S * 0.9)
        mesh.ask("m")
        await asyncio.sleep(FORGOTTEN_S)
        assert len(mesh.started) == 1
        mesh.ask("m")
        assert await mesh.until(lambda: len(mesh.started) == 2, 10.0)

    simulate(scenario)


async def has_floor(mesh: Mesh, above_s: float = 0.0) -> bool:
    """Whether all replicas come to forget what is older than this time."""
    mesh.ask("before")
    return await mesh.until(
        lambda: all(stamp_wall_s(engine.compactor.until) > above_s for engine in mesh.live()), FORGOTTEN_S
    )


@pytest.mark.modes(guard="available")
def test_a_clock_that_is_behind_makes_no_task_late() -> None:
    """Nor one that is asked for while the others, who do not hear of it, forget more."""

    async def scenario() -> None:
        mesh = Mesh(8, "abc", settings=SOON)
        await mesh.form()
        assert await has_floor(mesh)
        mesh.kill("c")
        mesh.force_skew("c", -HOUR_S)
        mesh.start("c")
        assert await mesh.formed()
        with cut_off(mesh, "c"):
            mesh.submit("c", "reply", "m", "m", delay=4.0)
            floor = mesh.engine("a").compactor.until
            assert await mesh.until(lambda: mesh.engine("a").compactor.until > floor, 4.0)
        assert await mesh.until(lambda: "reply/m" in mesh.history.outcomes, 10.0)

    simulate(scenario)


def test_a_clock_that_was_ahead_makes_no_task_late() -> None:
    async def scenario() -> None:
        mesh = Mesh(9, "a", settings=SOON)
        await mesh.form()
        mesh.force_skew("a", HOUR_S)
        mesh.restart("a")
        assert await has_floor(mesh, mesh.world("a").wall() - 2 * FORGET_AFTER_S)
        mesh.force_skew("a", 0.0)
        mesh.restart("a")
        mesh.ask("m")
        assert await mesh.until(lambda: "reply/m" in mesh.history.outcomes, 10.0)

    simulate(scenario)


@pytest.mark.modes(guard="available")
def test_a_clock_that_is_ahead_forgets_nothing_for_those_who_are_cut_off() -> None:
    async def scenario() -> None:
        mesh = Mesh(10, "ab", settings=SOON)
        await mesh.form()
        mesh.force_skew("a", HOUR_S)
        assert await has_floor(mesh)
        with cut_off(mesh, "a"):
            mesh.submit("b", "reply", "m", "m", delay=5.0)
            await asyncio.sleep(4.0)
            assert len(mesh.engine("a").membership.view.members) == 1
        assert await mesh.until(lambda: "reply/m" in mesh.history.outcomes, 10.0)

    simulate(scenario)


def test_a_clock_that_is_behind_when_its_replica_starts_holds_no_floor_back() -> None:
    """The one that raises it: at its start it knows no clock but its own."""

    async def scenario() -> None:
        mesh = Mesh(11, "abc", settings=SOON)
        await mesh.form()
        assert await has_floor(mesh)
        keeper = owner("floor", [engine.me for engine in mesh.live()], lambda member: True)
        assert keeper is not None
        mesh.force_skew(keeper.name, -HOUR_S)
        engine = mesh.restart(keeper.name)
        assert await mesh.formed()
        await asyncio.sleep(0.2)
        floor = engine.compactor.until
        assert await mesh.until(lambda: engine.compactor.until > floor, 2.0)

    simulate(scenario)


def forget_without_archiving(residency, removed, unflushed):
    for entry_id in removed:
        residency._state.remove(entry_id)
    return list(removed.values())


def test_a_key_is_used_anew_while_voters_remember_their_grants(monkeypatch: Patch) -> None:
    """Release 0.1.0 had no archive, and each replica shortened its own log at its own time. So grants were left."""

    async def scenario() -> None:
        cluster = Guarded("abc", "majority", SOON, tuple("abc"))
        key = next(f"k{n}" for n in range(1000) if first_of(f"tries/k{n}", "abc") == "a")
        cluster.fails = False
        monkeypatch.setattr(compactor.Compactor, "_archived_rule", lambda self: None)
        monkeypatch.setattr(Residency, "evict", forget_without_archiving)
        await cluster.meet("abc")
        assert await cluster.until(lambda: all(engine.electorate.votes for engine in cluster.live()), 10.0)
        await asyncio.sleep(1.0)
        for name in "bc":
            monkeypatch.setattr(cluster.engine(name).compactor, "_next_pass", lambda now, acting: None)
        a, task = cluster.engine("a"), f"tries/{key}"
        cluster.submit("a", "tries", "hello", key)
        assert await cluster.over(task)
        assert await cluster.until(lambda: a.ledger.task(task).done is None, 2 * FORGOTTEN_S)
        assert {grant.author for grant in a.ledger.task(task).grants} == {"b", "c"}
        cluster.submit("a", "tries", "hello", key)
        assert await cluster.until(lambda: len(cluster.feed.posts) == 2, 10.0)

    simulate(scenario)
