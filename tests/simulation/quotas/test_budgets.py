"""Quotas beyond one call, in virtual time: cool-downs, adaptive limits, budgets, changes of a limit."""

import json
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.quotas.quota_work import Work, form_later_in_the_day, long_days, quick

from actonce.core.journal import UPDATE, Recovered
from actonce.engine.context import Context
from actonce.facade.status import quotas as quota_report
from actonce.facade.status import reporting
from actonce.sim.disk import Disk


def test_one_learns_of_a_cool_down_and_all_obey_it() -> None:
    work = quick(30, 2.0)
    times: dict[str, float] = {}

    async def do(ctx: Context, payload: Any) -> None:
        async with ctx.quota("llm", scope=payload.get("scope", "")) as spend:
            times[ctx.task] = lab_time()
            if "status" in payload:
                spend.answered(payload["status"], {"Retry-After": "5"}, everything=payload.get("everything", False))

    lab_time: Callable[[], float] = lambda: 0.0  # noqa: E731

    async def scenario() -> None:
        nonlocal lab_time
        lab = Lab(work.agent, "abc")
        lab_time = lab.loop.time
        await lab.form()
        work.do = do
        began = lab.loop.time()
        await lab.outcome("do", {"scope": "gpt", "status": 429}, "first")
        await anyio.sleep(0.1)
        facts = [quota_report.quotas(lab.engine(name))["quotas"]["llm"]["cooling_s"] for name in "abc"]
        assert all(4.5 < fact["gpt"] <= 5.0 for fact in facts)
        entries = lab.engine("a").ledger.document.entry_count
        await lab.outcome("do", {"scope": "other"}, "free")
        assert lab.loop.time() - began < 1.0
        for number in range(6):
            lab.put("do", {"scope": "gpt"}, f"k{number}")
        await lab.sure(lambda: all(not engine.claims.open for engine in lab.live()))
        assert all(times[f"do/k{number}"] - began >= 5.0 for number in range(6))
        cools = [e for e in lab.engine("a").ledger.document.entries() if b"\xa4cool" in e.data]
        assert len(cools) == 1
        assert lab.engine("a").ledger.document.entry_count > entries

    run(scenario)


def test_a_cool_down_outlives_a_restart_and_a_clock_that_is_ahead_cannot_stop_all_for_long() -> None:
    work = quick(30, 2.0)

    async def do(ctx: Context, payload: Any) -> None:
        async with ctx.quota("llm") as spend:
            spend.cool(payload)

    async def scenario() -> None:
        lab = Lab(work.agent, "ab")
        await lab.form()
        lab.skew("a", 3600.0)
        work.do = do
        await lab.outcome("do", 10.0)
        await lab.sure(lambda: all("" in engine.quotas.pools["llm"].cool for engine in lab.live()))
        for engine in lab.live():
            assert engine.quotas.pools["llm"].cool[""] - engine.world.now() <= 10.0
        lab.kill("b")
        lab.start("b")
        await anyio.sleep(0.5)
        engine = lab.engine("b")
        assert 5.0 < engine.quotas.pools["llm"].cool[""] - engine.world.now() <= 10.0

    run(scenario)


def test_adaptive_halves_once_for_many_complaints_and_comes_back() -> None:
    work = quick(40, 2.0, adaptive=True)

    async def do(ctx: Context, payload: Any) -> None:
        async with ctx.quota("llm") as spend:
            spend.answered(429, {})

    async def scenario() -> None:
        lab = Lab(work.agent, "ab")
        await lab.form()
        work.do = do
        for number in range(8):
            lab.put("do", key=f"k{number}")
        await anyio.sleep(0.5)
        now = [engine.quotas.pools["llm"].factor(engine.world.now()) for engine in lab.live()]
        assert all(0.5 <= factor < 0.56 for factor in now), now
        await anyio.sleep(11.0)
        assert all(engine.quotas.pools["llm"].factor(engine.world.now()) == 1.0 for engine in lab.live())

    run(scenario)


@pytest.mark.parametrize("limits", [{"limit": 60, "per": 60.0, "cents": (500, "day")}, {"limit": 1000, "per": 3600.0}])
def test_adaptive_halves_the_limit_and_not_what_is_open_or_left_of_a_budget(limits: dict[str, Any]) -> None:
    work = Work(adaptive=True, **limits)
    units: dict[str, Any] = {"cents": 20} if "cents" in limits else {}

    async def do(ctx: Context, payload: Any) -> None:
        async with ctx.quota("llm", **units) as spend:
            spend.answered(payload, {})

    async def scenario() -> None:
        lab = Lab(work.agent)
        await lab.form()
        work.do = do
        for number in range(20):
            await lab.outcome("do", 200, f"k{number}")
        await lab.outcome("do", 429, "too many")
        began = lab.loop.time()
        assert (await lab.outcome("do", 200, "next"))[0]
        assert lab.loop.time() - began < 1.0, "21 calls are less than half of the limit"

    run(scenario)


@pytest.mark.slow
def test_a_budget_survives_restarts_and_raises_alarms(monkeypatch: pytest.MonkeyPatch) -> None:
    long_days(monkeypatch)
    work = Work(cents=(200, "day"))

    async def do(ctx: Context, payload: Any) -> None:
        async with ctx.quota("llm", cents=payload, timeout=1.0):
            pass

    async def scenario() -> None:
        lab = Lab(work.agent, "ab")
        await form_later_in_the_day(lab, 950.0)
        work.do = do
        assert (await lab.outcome("do", 80, "one"))[0]
        notes = [text for engine in lab.live() for _, text in engine.notes if "budget" in text]
        assert notes == []
        assert (await lab.outcome("do", 80, "two"))[0]
        await lab.sure(lab.converged)
        await anyio.sleep(0.2)
        for engine in lab.live():
            assert "llm/cents: 80 % of the budget of this day is used" in [text for _, text in engine.notes]
            assert any(
                "llm/cents: 80 % of the budget of this day is used" in text for text in reporting.degraded(engine)
            )
        for name in "ab":
            lab.kill(name)
        for name in "ab":
            lab.start(name)
        await lab.sure(lambda: all(engine.membership.settled is not None for engine in lab.live()))
        ok, error = await lab.outcome("do", 60, "three")
        assert not ok, "160 of 200 were spent before the crash"
        assert "QuotaTimeout" in error
        await anyio.sleep(10.0)  # what was opened for that call is sealed again
        spent = quota_report.quotas(lab.engine("a"))["limits"][0]["spent"]
        assert 160 <= spent <= 168  # a crash counts what was open as spent: here blocks of two
        await anyio.sleep(1000.0 - lab.loop.time() + 150.0)
        assert (await lab.outcome("do", 180, "next day"))[0]

    run(scenario)


@pytest.mark.slow
def test_what_a_replica_spent_before_it_left_stays_spent(monkeypatch: pytest.MonkeyPatch) -> None:
    long_days(monkeypatch)
    work = Work(cents=(200, "day"))

    async def do(ctx: Context, payload: Any) -> None:
        async with ctx.quota("llm", cents=payload, timeout=5.0):
            pass

    async def scenario() -> None:
        lab = Lab(work.agent, "ab")
        await form_later_in_the_day(lab)
        work.do = do
        numbers = iter(range(100))
        while not lab.engine("b").quotas.pools["llm"].permit_pools[0].busy_total:
            assert (await lab.outcome("do", 10, f"k{next(numbers)}", "b"))[0]
        spent = 10 * next(numbers)
        await lab.leave("b")
        await anyio.sleep(1.0)
        facts = quota_report.quotas(lab.engine("a"))["limits"][0]
        assert spent <= facts["spent"] <= spent + 20, facts
        assert facts["held"] == 200
        ok, error = await lab.outcome("do", 195, "too much")
        assert not ok
        assert error.startswith("QuotaTimeout")

    run(scenario)


def test_a_budget_that_is_used_up_says_until_when_calls_wait() -> None:
    work = Work(cents=(10, "day"))

    async def do(ctx: Context, payload: Any) -> None:
        async with ctx.quota("llm", cents=10):
            pass

    async def scenario() -> None:
        lab = Lab(work.agent)
        await lab.form()
        work.do = do
        assert (await lab.outcome("do"))[0]
        word = (
            "llm/cents: 100 % of the budget of this day is used. Calls that need more wait until "
            "2023-11-15 00:00 UTC. Reduce usage or raise the budget."
        )
        await lab.sure(lambda: word in reporting.degraded(lab.engine("a")))

    run(scenario)


@pytest.mark.parametrize(("before", "after"), [("day", "month"), ("month", "day"), ("1d", "day")])
def test_what_was_used_counts_for_the_new_period_of_a_budget(before: str, after: str) -> None:
    works = [Work(cents=(10, before)), Work(cents=(10, after))]

    async def do(ctx: Context, payload: Any) -> None:
        async with ctx.quota("llm", cents=8):
            pass

    async def scenario() -> None:
        lab = Lab(works[0].agent)
        await lab.form()
        works[0].do = do
        assert (await lab.outcome("do"))[0]
        lab.kill("a")
        lab._make_agent = lambda world, feed: works[1].agent
        lab.start("a")
        await anyio.sleep(1.0)
        account = lab.engine("a").quotas.resource_states["llm/cents"].account
        assert account.period == account.resource.period(lab.world().wall())
        assert quota_report.quotas(lab.engine("a"))["limits"][0]["spent"] == 8

    run(scenario)


def test_a_limit_that_is_raised_or_lowered_follows_the_founder() -> None:
    agents = {name: Work(limit=30, per=2.0).agent for name in "ab"}

    async def scenario() -> None:
        lab = Lab(agents["a"], "ab")
        lab._make_agent = lambda world, feed: agents[world.name]
        await lab.form()
        await anyio.sleep(2.0)
        for limit in (50, 20):
            for name in "ba":
                work = Work(limit=limit, per=2.0)
                agents[name] = work.agent
                await lab.leave(name)
                lab.start(name)
                await lab.sure(lambda: lab.all_see(2))
            await anyio.sleep(8.0)
            state = lab.engine("b").quotas.resource_states["llm/requests"].account.state()
            assert state.founded - state.destroyed == limit
            assert sum(engine.quotas.resource_states["llm/requests"].account.held for engine in lab.live()) == limit
            assert quota_report.quotas(lab.engine("b"))["warnings"] == []

    run(scenario)


def test_another_founder_where_the_journal_of_the_first_is_lost() -> None:
    agents = [Work(limit=30, per=2.0).agent]

    async def scenario() -> None:
        lab = Lab(agents[0], "ab")
        lab._make_agent = lambda world, feed: agents[-1]
        await lab.form()
        assert lab.engine("b").quotas.found_late() == "rights were founded by a already"
        for name in "ab":
            lab.kill(name)
        lab.wipe("a")
        agents.append(Work(limit=50, per=2.0).agent)
        for name in "ab":
            lab.start(name)
        await lab.sure(lambda: lab.all_see(2))
        account = lab.engine("b").quotas.resource_states["llm/requests"].account
        await anyio.sleep(5.0)
        assert account.state().founded == 30
        [warning] = [text for text in quota_report.quotas(lab.engine("b"))["warnings"] if "for a limit of 50" in text]
        assert "if that is lost, run `actonce quota --found` on one replica" in warning
        assert lab.engine("b").quotas.found_late() is None
        await lab.sure(lambda: account.state().founded == 50)
        assert lab.engine("b").quotas.founders == [lab.engine("b").quotas.holder]

    run(scenario)


def test_a_mesh_that_begins_with_the_document_of_a_lost_one_has_its_rights(monkeypatch: pytest.MonkeyPatch) -> None:
    work = quick(5, 10.0)

    async def do(ctx: Context, payload: Any) -> None:
        async with ctx.quota("llm"):
            pass

    def imported(disk: Disk, name: str) -> Recovered:
        return replace(opened(disk, name), new=True)

    opened = Disk.open

    async def scenario() -> None:
        lab = Lab(work.agent, "ab")
        await lab.form()
        work.do = do
        await anyio.sleep(5.0)
        rows = [row for row in lab.nodes["b"].disk.rows if row.kind == UPDATE]
        for name in "ab":
            lab.kill(name)
            lab.wipe(name)
        disk = lab.nodes["a"].disk
        disk.rows, disk.synced, disk.mark = rows, len(rows), len(rows)
        with monkeypatch.context() as patch:
            patch.setattr(Disk, "open", imported)
            lab.start("a", new=True)
        began = lab.loop.time()
        assert (await lab.outcome("do"))[0]
        assert lab.loop.time() - began > 10.0, "they may have been used when the others were lost"
        lab.start("b")
        await lab.sure(lambda: lab.all_see(2) and lab.all_act())
        await anyio.sleep(0.5)  # b gets its lease
        for engine in lab.live():
            assert quota_report.quotas(engine)["warnings"] == []
            assert engine.quotas.founders == [lab.engine("a").quotas.holder]

    run(scenario)


def test_a_quota_that_a_later_version_of_the_agent_declares_has_its_rights() -> None:
    bare = new_agent("kevin")
    bare.task("do")(Work(limit=1).handler)
    agents = {"a": bare, "b": bare}

    async def scenario() -> None:
        lab = Lab(bare, "ab")
        lab._make_agent = lambda world, feed: agents[world.name]
        await lab.form()
        for name in "ba":
            await lab.leave(name)
            agents[name] = Work(limit=30, per=2.0).agent
            lab.start(name)
            await lab.sure(lambda: lab.all_see(2))
            warning = (
                "llm/requests: no permits exist yet. Calls wait. Keep a running and connected: it adjusts the permits."
            )
            said = {"b": [warning], "a": []}[name]
            await lab.sure(lambda said=said: quota_report.quotas(lab.engine("b"))["warnings"] == said)  # type: ignore[misc]
        assert lab.engine("b").quotas.found_late() == "rights were founded by a already"
        await lab.sure(lambda: lab.engine("b").quotas.resource_states["llm/requests"].account.held == 15)

    run(scenario)


@pytest.mark.modes(guard="available")
def test_facts_are_json() -> None:
    work = Work(limit=5, per=2.0, tokens=100, cents=(10, "month"), adaptive=True, burst=2)

    async def scenario() -> None:
        lab = Lab(work.agent, "ab")
        await lab.form()
        json.dumps(quota_report.quotas(lab.engine("a")))
        status = reporting.status(lab.engine("b"))
        json.dumps(status)
        assert sorted(status["quotas"]) == ["llm/cents", "llm/requests", "llm/requests.burst", "llm/tokens"]
        assert status["degraded"] == []

    run(scenario)


def test_who_does_not_know_a_quota_is_given_no_rights() -> None:
    bare = new_agent("kevin")
    bare.task("do")(Work(limit=1).handler)
    agents = {"a": Work(limit=30, per=2.0).agent, "b": bare, "c": Work(limit=30, per=2.0).agent}

    async def scenario() -> None:
        lab = Lab(bare, "abc")
        lab._make_agent = lambda world, feed: agents[world.name]
        await lab.form()
        await anyio.sleep(5.0)
        held = [lab.engine(name).quotas.resource_states["llm/requests"].account.held for name in "ac"]
        assert held == [15, 15]

    run(scenario)
