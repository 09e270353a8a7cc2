"""Admission control: overload is refused, everything accepted is done once, and sources wait and lose nothing."""

import asyncio
from dataclasses import replace
from datetime import datetime

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, broken, run
from tests.simulation.mesh import Mesh, Plan
from tests.simulation.schedules.clockwork import Clockwork
from tests.simulation.sources.polling import Polling

from actonce import Overloaded
from actonce.core.settings import LAN, MIB
from actonce.facade.status.reporting import degraded
from actonce.features.schedules.scheduler import MISSED_AFTER_S
from actonce.features.sources.polls import Polls
from actonce.storage.ledger import Ledger
from actonce.tasks.intake import admission
from actonce.tasks.intake.admission import Admission, Gauge, Limit

PLENTY = 10_000 * MIB
OPEN_MAX = 10


def worker(work_s=1.0):
    agent = new_agent("kevin")

    @agent.task("work")
    async def work(ctx, payload):
        await anyio.sleep(work_s)

    return agent


def refusal(lab, key, name="a"):
    with pytest.raises(Overloaded) as raised:
        lab.put("work", key=key, name=name)
    assert f"work/{key}" not in lab.engine(name).ledger.state.tasks
    return raised.value


async def set_free(cluster, names, free_bytes):
    for name in names:
        cluster.nodes[name].disk.free_bytes = free_bytes
    await asyncio.sleep(0.5)


def test_a_limit_that_was_reached_admits_again_only_well_below_it():
    gauge = Gauge()
    seen = []
    for used in (79, 99, 100, 99, 91, 90, 99):
        gauge.update(used=used, allowed=100)
        seen.append(gauge.reached)
    assert seen == [False, False, True, True, True, False, False]


async def flood(seed):
    """Clients retry until they are acknowledged, and a replica is killed meanwhile. Returns the most open tasks."""
    mesh = Mesh(seed, "abc", Plan(work_s=(0.2, 0.6)), replace(LAN, open_tasks_max=OPEN_MAX, slots=2))
    await mesh.form()
    dice = mesh.dice("flood")
    keys = [f"m{number}" for number in range(60)]
    most = 0
    for turn in range(600):
        left = [key for key in keys if f"reply/{key}" not in mesh.acknowledged]
        if not left:
            break
        if turn == 8:
            mesh.restart(dice.choice("abc"))
        for key in left:
            mesh.ask(key, dice.choice("abc"))
        await asyncio.sleep(0.25)
        most = max(most, *(len(engine.claims.open) for engine in mesh.live()))
    await mesh.check_once(keys)
    assert broken(mesh) == []
    return most


@pytest.mark.seeds(quick=[0], soak=range(1, 5))
@pytest.mark.draws_modes
def test_a_flood_is_bounded_and_every_task_is_done_once(seed):
    assert OPEN_MAX <= run(flood, seed) <= 3 * OPEN_MAX


def test_planted_a_check_that_admits_everything_is_found(bug_patch):
    bug_patch.setattr(Admission, "check", lambda self, source=False: None)
    assert run(flood, 0) > 3 * OPEN_MAX


@pytest.mark.modes(guard="available")
def test_status_warns_before_and_while_tasks_are_refused():
    async def scenario():
        lab = Lab(worker(), settings=replace(LAN, open_tasks_max=5))
        engine = await lab.form()
        for number in range(4):
            lab.put("work", key=str(number))
        assert "4 tasks are open, and the limit is 5. At the limit" in degraded(engine)[0]
        lab.put("work", key="4")
        error = refusal(lab, "5")
        assert (error.limit, error.retry_after_s) == ("open_tasks", 1.0)
        assert "New tasks are refused" in degraded(engine)[0]
        repeated = lab.put("work", key="4")
        await lab.sure(lambda: not engine.claims.open)
        assert [one.new for one in repeated] == [False]
        assert degraded(engine) == []
        assert await lab.outcome("work", key="5") == (True, None)

    run(scenario)


def test_children_and_retries_finish_at_the_limit():
    agent = worker()

    @agent.task("parent", retries=1)
    async def parent(ctx, payload):
        children = [await ctx.spawn("work", number, key=str(number)) for number in range(5)]
        if ctx.attempt == 1:
            raise ValueError("once")
        return len(await ctx.gather(*children))

    async def scenario():
        lab = Lab(agent, settings=replace(LAN, open_tasks_max=1))
        await lab.form()
        return await lab.outcome("parent")

    assert run(scenario) == (True, 5)


def test_submissions_that_wait_for_a_slow_disk_are_limited():
    async def scenario():
        lab = Lab(worker(), settings=replace(LAN, pending_submissions_max=3))
        await lab.form()
        answers = [lab.put("work", key=str(number)) for number in range(3)]
        assert refusal(lab, "3").limit == "pending_submissions"
        await lab.sure(lambda: all(answers))
        assert await lab.outcome("work", key="3") == (True, None)

    run(scenario)


def test_the_history_that_release_0_1_0_kept_in_the_document_does_not_count(monkeypatch):
    """Its document states no mesh version, and only the large cap applies until it does."""
    monkeypatch.setattr(admission, "DOCUMENT_BYTES_CAP", 50_000)

    async def scenario():
        lab = Lab(worker(60.0), settings=replace(LAN, document_bytes_max=20_000))
        await lab.form()
        with monkeypatch.context() as patch:
            patch.setattr(Ledger, "is_founded", False)
            for number in range(5):
                lab.put("work", "x" * 10_000, key=str(number))
            assert refusal(lab, "5").limit == "document"
        monkeypatch.setattr(admission, "DOCUMENT_BYTES_CAP", MIB)
        for number in range(5, 7):
            lab.put("work", "x" * 10_000, key=str(number))
        assert "--max-document" in str(refusal(lab, "7"))

    run(scenario)


async def full_document(*, kill):
    """Few large tasks fill the document and finish. Returns whether tasks are admitted again within a minute."""
    lab = Lab(worker(), "abc", replace(LAN, document_bytes_max=100_000))
    a = await lab.form()
    for number in range(10):
        lab.put("work", "x" * 10_000, key=str(number), name="c")
    assert refusal(lab, "10", "c").limit == "document"
    await lab.sure(lambda: a.admission.reached() is Limit.DOCUMENT)
    if kill:
        lab.kill("c")
    return await lab.until(lambda: all(engine.admission.reached() is None for engine in lab.live()), 60.0)


@pytest.mark.parametrize("kill", [False, True])
def test_a_full_document_is_compacted_although_nothing_is_written(kill):
    assert run(lambda: full_document(kill=kill))


@pytest.mark.slow
def test_planted_compaction_that_ignores_the_limit_is_found(bug_patch):
    bug_patch.setattr(Admission, "needs_compaction", False)
    assert not run(lambda: full_document(kill=False))


def test_one_small_disk_is_reported_and_half_of_them_stop_the_mesh():
    async def scenario():
        lab = Lab(worker(), "abc")
        a = await lab.form()
        await set_free(lab, "c", LAN.disk_reserve_bytes + 10 * MIB)
        assert degraded(a)[0].startswith("disk space is low on c.")
        assert await lab.outcome("work", key="low", name="c") == (True, None)
        await set_free(lab, "c", MIB)
        assert refusal(lab, "1", "c").limit == "disk"
        assert not lab.engine("c").admission.holds_sources
        assert await lab.outcome("work", key="1") == (True, None)
        await set_free(lab, "b", MIB)
        assert "disk space is short on b, c" in str(refusal(lab, "2"))
        assert a.admission.refused[Limit.DISK] == 1
        await set_free(lab, "bc", PLENTY)
        assert await lab.outcome("work", key="2") == (True, None)
        assert degraded(a) == []

    run(scenario)


def test_a_listener_waits_and_does_not_fail():
    agent = worker()
    submitted = []

    @agent.source
    async def room(ctx):
        for number in range(9):
            answer = await ctx.submit("work", number, key=str(number))
            submitted.append(answer.task)
        await anyio.sleep_forever()

    async def scenario():
        lab = Lab(agent, settings=replace(LAN, open_tasks_max=3))
        engine = await lab.form()
        await lab.lapse(0.5)
        assert len(submitted) == 3
        await lab.sure(lambda: len(submitted) == 9)
        assert engine.listeners.facts()["room"]["failures"] == 0

    run(scenario)


async def held_poll(seed):
    """The poller dies while it holds the rest of a batch. The source forgets what lies before the cursor."""
    cluster = Polling(seed, "abc", settings=replace(LAN, open_tasks_max=3))
    await cluster.form()
    cluster.items = 20
    assert await cluster.until(lambda: len(cluster.feed.posts) >= 5, 30.0)
    await set_free(cluster, "abc", MIB)
    await asyncio.sleep(2.0)
    posted = len(cluster.feed.posts)
    poller = cluster.poller()
    cluster.kill(poller)
    cluster.start(poller)
    await asyncio.sleep(5.0)
    assert len(cluster.feed.posts) == posted < 20
    await set_free(cluster, "abc", PLENTY)
    await cluster.rest()
    return sorted(post.body for post in cluster.feed.posts)


@pytest.mark.seeds(quick=[0], soak=[1, 2])
@pytest.mark.draws_modes
def test_a_poll_waits_and_loses_no_item(seed):
    assert run(held_poll, seed) == list(range(20))


@pytest.mark.slow
def test_planted_a_cursor_that_passes_refused_items_is_found(bug_patch):
    scan = Polls.scan

    def drop_refused(self):
        if not self._admission.holds_sources:
            self._held = [(one, poll, replace(batch, items=()), reply) for one, poll, batch, reply in self._held]
        scan(self)

    bug_patch.setattr(Polls, "scan", drop_refused)
    assert len(run(held_poll, 0)) < 20


def test_a_schedule_waits_and_misses_no_occurrence():
    async def scenario():
        cluster = Clockwork(1, "a", "*/10 * * * * *", missed="skip", overlap="skip", work_s=0.1)
        await cluster.form()
        await cluster.at(15)
        await set_free(cluster, "a", MIB)
        posted = len(cluster.feed.posts)
        await cluster.at(35 + MISSED_AFTER_S)
        assert len(cluster.feed.posts) == posted
        await set_free(cluster, "a", PLENTY)
        await cluster.at(55 + MISSED_AFTER_S)
        return [datetime.fromisoformat(post.body).timestamp() for post in cluster.feed.posts]

    times = run(scenario)
    assert times == [times[0] + 10 * number for number in range(11)]


def test_a_task_that_an_open_task_comes_after_is_admitted_by_every_replica():
    async def scenario():
        lab = Lab(worker(), "ab", replace(LAN, open_tasks_max=1))
        await lab.form()
        lab.submit("a", "work", None, "last", after=["work/1", "work/2"])
        await lab.sure(lambda: lab.engine("b").claims.open)
        refusal(lab, "other", "b")
        assert await lab.outcome("work", key="2", name="b") == (True, None)
        assert await lab.outcome("work", key="1", name="a") == (True, None)
        await lab.sure(lambda: not any(engine.claims.open for engine in lab.live()))
        assert not any("work/1" in engine.claims.awaited for engine in lab.live())

    run(scenario)


@pytest.mark.parametrize("polled", [False, True])
def test_a_task_that_a_handler_gathers_is_admitted(polled):
    async def scenario():
        agent = worker()
        items = []

        @agent.task("wait")
        async def wait(ctx, payload):
            await ctx.gather("work/approval")

        @agent.poll("1s", kind="work")
        async def poll(ctx, cursor):
            return items, len(items)

        lab = Lab(agent, settings=replace(LAN, open_tasks_max=2))
        engine = await lab.form()
        lab.put("wait")
        await lab.lapse(2.0)
        engine.inbox.result("work/other", lambda done: None)  # a client's wait is no accepted work
        refusal(lab, "other")
        if polled:
            items.append(("approval", None))
        else:
            lab.put("work", key="approval")
        await lab.sure(lambda: lab.state("wait/k").done)
        assert "work/approval" not in engine.claims.awaited

    run(scenario)


def test_a_poll_stores_no_large_item_while_sources_wait():
    async def scenario():
        agent = worker()
        items = []

        @agent.poll("1s", kind="work")
        async def poll(ctx, cursor):
            return ([] if cursor else items), len(items)

        lab = Lab(agent)
        engine = await lab.form()
        await lab.lapse(2.0)
        await set_free(lab, "a", MIB)
        items.append(("large", "x" * 20_000))
        await lab.lapse(3.0)
        assert not lab.nodes["a"].disk.blobs.files
        await set_free(lab, "a", PLENTY)
        await lab.sure(lambda: engine.ledger.task("work/large").done)

    run(scenario)
