"""The running totals behind the reports equal a recount, and polling does not look at sleeping or queued tasks."""

from collections import Counter
from dataclasses import replace

import pytest
from tests.runtime.harness import run
from tests.simulation.conversations import conversation_seeds
from tests.simulation.waits.waiting import ARCHIVING, MIXED, Desk, agent_maker

from actonce.core.archive import RowFlag
from actonce.core.values.payloads import pack_payload
from actonce.engine import census
from actonce.engine.engine import Engine
from actonce.facade.queries import Queries
from actonce.facade.status import backlog, listings, reporting, waits
from actonce.facade.status.selection import Selection
from actonce.facade.status.states import ARCHIVED_STATES, OPEN_STATES
from actonce.facade.status.steps import advance, finish
from actonce.server.http.api import HttpApi
from actonce.sim.run import run_seed
from actonce.storage.resident_rows import ResidentRows
from actonce.tasks.control_state import Target
from actonce.tasks.readiness import Terms
from actonce_crdt import State, TaskState
from actonce_transports import HttpRequest

TICKS_BETWEEN_AUDITS = 7
POLLED = [
    *((path, {}) for path in ("/status", "/activity", "/readyz", "/metrics", "/report", "/conversations", "/dead")),
    ("/tasks", {"limit": "2"}),
    ("/tasks", {"limit": "2", "waiting_for": "signal"}),
    ("/tasks", {"state": "running"}),
    ("/doubts", {"skipped": "1"}),
]


def totals(engine):
    queries = Queries(engine)
    rows = engine.ledger.residency.rows
    sleepers = engine.claims.sleepers
    listed = finish(queries.tasks(Selection(limit=1000, waiting_for="signal"))).rows
    return {
        "tasks": +Counter(queries.status()["tasks"]),
        "open": finish(queries.backlog()).open.total(),
        "signals": finish(queries.activity())["attention"]["signals"],
        "listed": {row["task"] for row in listed},
        "rows": (+rows.groups, +rows.effects, set(rows.disputed)),
        "sleepers": (sleepers._row_bytes, +sleepers.awake_kinds),
    }


def recount(engine):
    tasks = engine.ledger.state.tasks
    rows = dict(engine.ledger.residency.rows)
    sleepers = engine.claims.sleepers
    groups = Counter((row.kind, row.state) for row in rows.values())
    states = Counter(reporting.task_state(engine, task, state) for task, state in tasks.items())
    archived = (Counter(engine.ledger.archive.head.rows) - groups).elements()
    states.update(ARCHIVED_STATES[label] for _, label in archived if label in ARCHIVED_STATES)
    tasks = {**tasks, **{one.task: engine.ledger.task(one.task) for one in engine.ledger.dormant.entries()}}
    signals = {task for task in tasks if any(one.source == "signal" for one in waits.conditions(engine, tasks[task]))}
    effects = Counter(label for row in rows.values() if row.effects for label in row.effects.split(","))
    row_bytes = sum(len(row.data) for task, row in rows.items() if task in sleepers.asleep)
    return {
        "tasks": states,
        "open": sum(state.task is not None and state.done is None for state in tasks.values()),
        "signals": len(signals),
        "listed": {task for task in signals if tasks[task].task is not None},
        "rows": (groups, effects, {task for task, row in rows.items() if row.flags & RowFlag.DISPUTED}),
        "sleepers": (row_bytes, Counter(sleepers.awake.values())),
    }


class Audit:
    """Compares the totals with a recount after every few ticks of any replica."""

    def __init__(self, patch):
        self.wrong = []
        self.seen = set()
        self._ticks = 0
        tick = Engine._tick

        def audited(engine):
            tick(engine)
            self._ticks += 1
            if self._ticks % TICKS_BETWEEN_AUDITS == 0 and not engine.gate.shut:
                self.check(engine)

        patch.setattr(Engine, "_tick", audited)

    def check(self, engine):
        self.seen |= {group.category.name for group in engine.census.groups()}
        if totals(engine) != recount(engine):
            self.wrong.append((totals(engine), recount(engine)))


@pytest.mark.slow
def test_totals_equal_a_recount_while_tasks_sleep_under_faults(monkeypatch):
    audit = Audit(monkeypatch)
    scenario = replace(MIXED, seconds=8.0, settings=ARCHIVING, cancels=0.1)
    assert run_seed(1, scenario, agent_maker()).violations == []
    assert audit.wrong[:1] == []
    assert audit.seen >= {"ENDED", "ASLEEP", "OTHER"}


@pytest.mark.seeds(slow=[1, 5])
def test_totals_equal_a_recount_while_turns_queue_under_faults(monkeypatch, seed):
    audit = Audit(monkeypatch)
    assert conversation_seeds.run(seed).violations == []
    assert audit.wrong[:1] == []
    assert "HELD" in audit.seen


async def crowded(count):
    """One replica with `count` sleepers, and as many queued tasks of a paused kind."""
    desk = await Desk(names="a", settings=ARCHIVING).form()
    await desk.asleep(*(desk.put("approve", key=f"k{number}") for number in range(count)))
    engine = desk.engine("a")
    engine.control.issue(Target(kind="nap"), "pause", "", lambda ordered: None)
    for number in range(count):
        desk.put("nap", 1, key=f"k{number}")
    await desk.sure(lambda: engine.ledger.tasks.open_count() == 2 * count and engine.ledger.dormant)
    return desk


def count_looks(patch):
    """Record each use of the functions by which reports examine a task or walk over all of them."""
    looks = []

    def counting(function):
        def counted(*args):
            looks.append(function.__name__)
            return function(*args)

        return counted

    patch.setattr(TaskState, "current_wait", property(counting(TaskState.current_wait.fget)))
    for owner, name in [
        (reporting, "task_state"),
        (listings, "task_state"),
        (backlog._Scan, "count"),
        (State, "effects_of"),
        (State, "known_tasks"),
        (ResidentRows, "__iter__"),
    ]:
        patch.setattr(owner, name, counting(getattr(owner, name)))
    return looks


@pytest.mark.modes(guard="available")
def test_polling_looks_at_no_more_tasks_in_a_larger_backlog():
    async def looks_with(count):
        engine = (await crowded(count)).engine("a")
        assert totals(engine) == recount(engine)
        api = HttpApi(engine)
        with pytest.MonkeyPatch.context() as patch:
            looks = count_looks(patch)
            for path, query in POLLED:
                request = HttpRequest("GET", path, query, {"host": "localhost"}, b"", loopback=True)
                assert (await api(request)).status == 200, path
        return Counter(looks)

    few = run(looks_with, 5)
    assert few == run(looks_with, 25)
    assert few.keys().isdisjoint({"known_tasks", "__iter__"})


def test_a_start_time_and_a_clock_that_is_set_back_move_a_task(monkeypatch):
    async def scenario():
        engine = (await Desk(names="a").form()).engine("a")
        now_s = engine.world.wall()
        terms = Terms(not_before_ms=int(now_s + 100) * 1000)
        engine.inbox.submit("nap", pack_payload("the payload", 1), "k", lambda answer: None, terms=terms)
        for wall_s, state in [(now_s, "held"), (now_s + 200, "open"), (now_s, "held")]:
            monkeypatch.setattr(engine.census, "_wall", lambda wall_s=wall_s: wall_s)
            assert +Counter(reporting.status(engine)["tasks"]) == {state: 1}

    run(scenario)


def test_a_flood_of_changes_is_classified_over_many_turns(monkeypatch):
    async def scenario():
        desk = await Desk(names="a").form()
        engine = desk.engine("a")
        for number in range(100):
            desk.put("nap", 1, key=f"k{number}")
        monkeypatch.setattr(census, "TASKS_PER_TICK", 10)
        monkeypatch.setattr(census, "TASKS_PER_STEP", 1)
        engine.census.tick()
        assert len(engine.census._dirty) == 90
        steps = Queries(engine).read_status()
        assert advance(steps) is None
        assert 0 < len(engine.census._dirty) < 90
        counted = finish(steps)["tasks"]
        assert sum(counted[state] for state in OPEN_STATES) == 100

    run(scenario)
