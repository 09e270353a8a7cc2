"""Memory counts once when a task has several outcomes, and what is deleted stays deleted."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.facade.listed import finish
from tests.runtime.features.memory.mesh import MemoryLab
from tests.runtime.features.memory.reading import recall
from tests.runtime.harness import run
from tests.simulation.planted import only

from actonce import Agent, Context
from actonce.core.settings import EAGER_ARCHIVE, LAN, Settings
from actonce.facade.queries import Queries
from actonce.features.memory.corrector import Corrector
from actonce.sim.feed import Feed
from actonce.sim.memory_checker import memory_counts_once
from actonce.sim.plan import Mix
from actonce.sim.run import Scenario, Work, run_seed
from actonce.sim.world import SimWorld
from actonce.storage.archived_memory import ArchivedMemory
from actonce_crdt import ClearState, Done, Tally, Void, unpack_value
from actonce_crdt.memory import state as memory_state
from actonce_crdt.memory.spans import count_below

pytestmark = pytest.mark.modes(guard="available")

Patch = pytest.MonkeyPatch
SETTINGS = pytest.mark.parametrize("settings", [LAN, EAGER_ARCHIVE], ids=["document", "archive"])


def counting_agent() -> Agent:
    agent = new_agent("kevin")
    runs = iter(range(10_000))

    @agent.task("count")
    async def count(ctx: Context, payload: Any) -> str:
        mark = f"<{next(runs)}>"  # differs between the runs of one task
        ctx.memory.counter("n").add(3)
        ctx.memory.counter("n").add(-2)
        ctx.memory.list("log").append(mark)
        ctx.memory[ctx.task] = mark
        ctx.memory.map("by task")[ctx.task] = mark
        ctx.memory.text("notes").append(mark)
        await anyio.sleep(0.2)
        return mark

    return agent


async def run_on_every_side(lab: MemoryLab, tasks: int, *sides: str) -> None:
    await lab.form()
    lab.split(*sides)
    await lab.lapse(10.0)
    for side in sides:
        for number in range(tasks):
            await lab.outcome("count", key=str(number), name=side[0])


def assert_counted_once(lab: MemoryLab, tasks: int) -> None:
    assert list(memory_counts_once(lab)) == []
    for engine in lab.live():
        memory = lab.view(engine.me.name)
        outcomes = [engine.ledger.task(f"count/{number}").done for number in range(tasks)]
        marks = {done.key: unpack_value(done.result) for done in outcomes if done is not None}
        assert memory.counter("n").value == len(marks) == tasks
        assert sorted(memory.list("log")) == sorted(marks.values())
        assert {task: memory[task] for task in marks} == recall(engine, "by task")["value"] == marks
        assert finish(Queries(engine).report())["memory"] == []


def killed_after_return(settings: Settings = LAN, how: str = "kill") -> None:
    async def scenario() -> None:
        lab = MemoryLab("abc", settings, agent=counting_agent())
        await lab.form()

        def stop(name: str) -> None:
            if not stopped and any(done.author == name for done in lab.history.commits):
                stopped.append(name)
                lab.split(name, "abc".replace(name, ""))
                (lab.kill if how == "kill" else lab.pause)(name)

        stopped: list[str] = []
        for engine in lab.live():  # first in line: the outcome is on disk, and has not left
            engine.ledger.persisted._subscribers.insert(0, lambda update, name=engine.me.name: stop(name))
        lab.put("count", key="0")
        await lab.sure(lambda: bool(stopped))
        await lab.sure(lambda: len(lab.history.commits) == 2)
        (lab.start if how == "kill" else lab.resume)(stopped[0])
        await lab.healed()
        assert_counted_once(lab, 1)

    run(scenario)


def long_partition(settings: Settings = LAN) -> None:
    async def scenario() -> None:
        lab = MemoryLab("abc", settings, agent=counting_agent())
        await run_on_every_side(lab, 5, "a", "bc")
        if settings is EAGER_ARCHIVE:  # both outcomes arrive in rows
            await lab.archived("a")
            await lab.archived("b", "c")
            for peer in "bc":  # or the links would still deliver the updates that they hold
                lab.network.drop("a", peer)
        await lab.healed()
        assert len(lab.history.commits) == 10
        assert_counted_once(lab, 5)

    run(scenario)


def archived_partition() -> None:
    long_partition(EAGER_ARCHIVE)


@SETTINGS
def test_a_replica_is_killed_just_after_its_handler_returned(settings: Settings) -> None:
    killed_after_return(settings)


def test_a_replica_is_stopped_just_after_its_handler_returned() -> None:
    killed_after_return(how="stop")


def test_a_handler_never_reads_the_writes_of_two_outcomes() -> None:
    async def scenario() -> None:
        lab = MemoryLab("abc", LAN, agent=counting_agent())
        await run_on_every_side(lab, 1, "a", "bc")
        ledger = lab.engine("b").ledger
        memory = lab.view("b")
        counts = []
        readers = []
        integrate = ledger.integrate

        def read_meanwhile(keys):
            for read in (lambda: len(memory.list("log")), lambda: memory.counter("n").value) * ("count/0" in keys):
                readers.append(threading.Thread(target=lambda read=read: counts.append(read())))
                readers[-1].start()
                readers[-1].join(0.05)

        def integrate_and_let_read(*arguments, **options):
            integrate(*arguments, **options)
            for reader in readers:
                reader.join()

        ledger.changed.subscribe(read_meanwhile)
        ledger.integrate = integrate_and_let_read
        await lab.healed()
        assert set(counts) == {1}

    run(scenario)


def test_an_iteration_keeps_its_items_when_their_outcome_loses() -> None:
    async def scenario() -> None:
        lab = MemoryLab("abc", LAN, agent=counting_agent())
        await run_on_every_side(lab, 3, "a", "bc")
        begun = [iter(lab.view(name).list("log")) for name in "ab"]
        assert all(map(next, begun))
        await lab.healed()
        assert [len(list(rest)) for rest in begun] == [2, 2]

    run(scenario)


@pytest.mark.slow
@SETTINGS
def test_both_sides_of_a_long_partition_run_the_same_tasks(settings: Settings) -> None:
    long_partition(settings)


@pytest.mark.slow
@SETTINGS
def test_a_third_outcome_takes_the_place_of_the_winner(settings: Settings) -> None:
    async def scenario() -> None:
        lab = MemoryLab("abc", settings, agent=counting_agent())
        await run_on_every_side(lab, 8, "a", "b", "c")
        lab.join("ab")
        await lab.lapse(0.1)
        await lab.sure(lambda: lab.engine("a").ledger.digest == lab.engine("b").ledger.digest)
        assert lab.view("a").counter("n").value == 8
        await lab.healed()
        winners = [lab.engine("a").ledger.task(f"count/{number}").done for number in range(8)]
        assert any(isinstance(done, Done) and done.author == "c" for done in winners)
        assert_counted_once(lab, 8)

    run(scenario)


def test_the_report_lists_the_text_edits_of_losers() -> None:
    async def scenario() -> None:
        lab = MemoryLab("ab", LAN, agent=counting_agent())
        await run_on_every_side(lab, 1, "a", "b")
        await lab.healed()
        (row,) = finish(Queries(lab.engine("a")).report())["ran_twice"]
        (edit,) = row["not_undone"]
        assert (edit["what"], edit["name"]) == ("text edit", "notes")
        assert edit["by"] != row["outcome_that_counts"]["by"]

    run(scenario)


def test_a_correction_does_not_subtract_what_was_deleted() -> None:
    async def scenario() -> None:
        lab = MemoryLab("ab", LAN, agent=counting_agent())
        await run_on_every_side(lab, 6, "a", "b")
        for name in "ab":
            await lab.do(lambda memory: (memory.counter("n").clear(), memory.counter("n").add(10)), name)
        await lab.healed()
        assert lab.view("a").counter("n").value == lab.view("b").counter("n").value == 20

    run(scenario)


def test_void_ranges_are_merged_without_changing_the_value(monkeypatch: Patch) -> None:
    monkeypatch.setattr("actonce.features.memory.service.FRAGMENTS_MAX", 3)

    async def scenario() -> None:
        lab = MemoryLab("ab", LAN, agent=counting_agent())
        await run_on_every_side(lab, 20, "a", "b")
        await lab.healed()
        store = lab.engine("a").memory.store
        assert min(len(void.plus) for void in store.tally("n").voids) > 2
        for number in range(20, 30):
            await lab.outcome("count", key=str(number))
        await lab.healed()
        assert [len(void.plus) for void in store.tally("n").voids] == [2, 2]
        assert_counted_once(lab, 30)

    run(scenario)


def returning_replica(away: str = "archived") -> None:
    """`c` holds old items, in its archive or its document, and a new one that the deletion has not seen."""

    def fill(memory: Any) -> None:
        for number in range(20):
            memory.list("log").append(number)
            memory.list("short").append(number)
            memory.map("users")[str(number)] = number
        memory.counter("n").add(7)

    def delete(memory: Any) -> None:
        for name in ("log", "users", "n"):
            del memory[name]
        memory.list("short").trim(2)

    async def scenario() -> None:
        lab = MemoryLab("abc")
        await lab.form()
        await lab.do(fill)
        if away == "archived":
            await lab.archived()
        await lab.sure(lambda: len(lab.view("c").list("log")) == 20)
        lab.split("ab", "c")
        await lab.lapse(10.0)
        await lab.do(lambda memory: (memory.list("log").append("new"), memory.counter("n").add(1)), "c")
        await lab.archived("c")
        await lab.do(delete)
        await lab.archived("a", "b")
        lab.kill("c")
        lab.engine("a").ledger.archive.head.cursors.clear()  # so that it is offered every row again
        ledger = lab.start("c").ledger
        ledger.sweep_memory = lambda: None  # type: ignore[method-assign]  # until the others have read its rows
        lab.join("abc")
        await lab.lapse(10.0)
        assert len(lab.view("a").list("log")) == 1, "deleted values are back"
        del ledger.sweep_memory
        await lab.healed()
        await lab.archived()
        await lab.healed()
        for name in "abc":
            memory = lab.view(name)
            found = list(memory.list("log")), list(memory.list("short")), list(memory.map("users"))
            assert (*found, memory.counter("n").value) == (["new"], [18, 19], [], 1), "deleted values are back"
            assert sum(key.startswith(("ml", "mm")) for key in lab.rows(name)) == 3, "deleted rows are kept"

    run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("away", ["archived", "recent"])
def test_a_returning_replica_brings_nothing_deleted_back(away: str) -> None:
    returning_replica(away)


def busy_agent(world: SimWorld, feed: Feed) -> Agent:
    agent = new_agent("kevin")

    @agent.task("note")
    async def note(ctx: Context, number: int) -> None:
        ctx.memory.counter("done").add(number - 5)
        ctx.memory.list("log").append([ctx.task, world.name])
        ctx.memory.list("recent").append(ctx.task)
        ctx.memory.list("recent").trim(3)
        ctx.memory.map("users").put(str(number % 7), ctx.task)
        ctx.memory["last"] = ctx.task
        if number % 11 == 0:
            ctx.memory.map("users").clear()
        await anyio.sleep(world.rng.uniform(0.0, 0.3))

    return agent


BUSY = Scenario(
    replicas=(3, 4),
    seconds=15.0,
    tasks=50,
    mix=only((0.5, 3.0), Mix(down_s=(0.0, 3.0)), Partition=3, Crash=2, Pause=1, SlowDisk=1),
    settings=EAGER_ARCHIVE,
    work=(Work("note", lambda number: number),),
)


@pytest.mark.seeds(slow=[1], soak=range(2, 7))
@SETTINGS
def test_memory_counts_once_under_mixed_faults(settings: Settings, seed: int) -> None:
    outcome = run_seed(seed, replace(BUSY, settings=settings), busy_agent)
    assert outcome.violations == [], outcome.plan


def no_correction_in_the_document(patch: Patch) -> None:
    patch.setattr(Corrector, "pump", lambda self: None)


def no_correction_in_the_archive(patch: Patch) -> None:
    patch.setattr(ArchivedMemory, "correct", lambda self, records: None)


def corrections_add_up(patch: Patch) -> None:
    """A correction is a plain subtraction, so each replica's copy counts."""

    def subtract(self: Corrector, void: Void) -> bool:
        ledger = self._ledger
        stamp = ledger.stamp()
        plus, minus = count_below(void.minus, stamp), count_below(void.plus, stamp)
        ledger.write(Tally(void.key, stamp, ledger.name, str(stamp), 1, plus, minus, ""))
        return False

    patch.setattr(Corrector, "_changes_counter", subtract)


def the_winner_is_corrected(patch: Patch) -> None:
    patch.setattr(sys.modules["actonce_crdt.corrections"], "done_order", lambda done: done.stamp)


def losers_conflict(patch: Patch) -> None:
    patch.setattr(memory_state.PlaceState, "counted", lambda self: self.live)


def imports_are_not_filtered(patch: Patch) -> None:
    """Only the sweep applies a deletion, so a peer's rows stay."""
    merge = ArchivedMemory.merge

    def unfiltered(self: ArchivedMemory, key: str, theirs: Any) -> bool:
        with patch.context() as inner:
            inner.setattr(ArchivedMemory, "_clears", lambda self, shape, name: ClearState())
            return merge(self, key, theirs)

    patch.setattr(ArchivedMemory, "merge", unfiltered)


def swept_deletions_are_forgotten(patch: Patch) -> None:
    """A deletion counts only while it is in the document."""
    patch.setattr("actonce.features.memory.store.lift_clears", lambda clears: ClearState())
    imports_are_not_filtered(patch)


@pytest.mark.parametrize(
    ("fault", "scenario", "says"),
    [
        (no_correction_in_the_document, killed_after_return, "the counter 'n' is 2, and the winning outcomes added 1"),
        (no_correction_in_the_document, long_partition, "the counter 'n' is 10, and the winning outcomes added 5"),
        (no_correction_in_the_archive, archived_partition, "the counter 'n' is"),
        (corrections_add_up, long_partition, "the counter 'n' is"),
        (the_winner_is_corrected, long_partition, "the list 'log' has"),
        (losers_conflict, long_partition, "count/"),
        (imports_are_not_filtered, returning_replica, "deleted rows are kept|converged"),
        (swept_deletions_are_forgotten, returning_replica, "deleted values are back|converged"),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_a_planted_fault_is_found(
    fault: Callable[[Patch], None], scenario: Callable[[], None], says: str, bug_patch: Patch
) -> None:
    fault(bug_patch)
    with pytest.raises(AssertionError, match=says):
        scenario()
