"""Calendar budgets of which much is spent, in virtual time: what is left can be used, wherever it is."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from typing import Any

import anyio
import pytest
from tests.runtime.harness import Lab, run
from tests.simulation.quotas.quota_work import Work, form_later_in_the_day, long_days, permits, spending

from actonce.core.errors import QuotaTimeout
from actonce.core.limit_headers import LimitNotice
from actonce.core.settings import LAN
from actonce.engine.context import Context
from actonce.facade.status import quotas as quota_report
from actonce.facade.status import reporting
from actonce.tasks.control_state import Target
from actonce.tasks.poison.deaths import WAITED_LONG_S


async def lab_of(cents: int) -> Lab:
    """Two replicas that share a budget."""
    lab = Lab(Work(cents=(cents, "day")).agent, "ab")
    await form_later_in_the_day(lab)
    return lab


async def spend(lab: Lab, name: str, cents: int, times: int = 1) -> None:
    for _ in range(times):
        async with spending(lab.engine(name).services, 20.0, cents=cents):
            pass


async def both(lab: Lab) -> None:
    await lab.sure(lambda: [len(engine.membership.view.members) for engine in lab.live()] == [2, 2])
    await anyio.sleep(20.0)


@pytest.mark.slow
def test_who_restarts_in_the_middle_of_a_day_gets_what_others_have_left(monkeypatch: pytest.MonkeyPatch) -> None:
    long_days(monkeypatch)

    async def scenario() -> None:
        lab = await lab_of(200)
        await spend(lab, "a", 10, times=15)
        lab.kill("a")
        lab.start("a")
        await both(lab)
        await spend(lab, "a", 10, times=4)

    run(scenario)


@pytest.mark.slow
def test_what_is_spent_counts_once_however_many_replicas_restart(monkeypatch: pytest.MonkeyPatch) -> None:
    long_days(monkeypatch)

    async def scenario() -> None:
        lab = await lab_of(200)
        await spend(lab, "b", 10, times=8)
        for name in "ba":
            await lab.leave(name)
            lab.start(name)
            await both(lab)
        for name in "ab":
            assert 80 <= quota_report.quotas(lab.engine(name))["limits"][0]["spent"] <= 90
        await spend(lab, "b", 10, times=10)

    run(scenario)


@pytest.mark.slow
def test_who_was_away_at_midnight_has_a_whole_budget_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """Also of rights that another one had used, and left to it, the day before."""
    long_days(monkeypatch)

    async def scenario() -> None:
        lab = await lab_of(200)
        await spend(lab, "b", 10, times=8)
        await lab.leave("b")
        await lab.sure(lambda: lab.engine("a").quotas.resource_states["llm/cents"].account.held == 200)
        await anyio.sleep(10.0)
        lab.kill("a")
        await anyio.sleep(1200.0 - lab.loop.time())
        lab.start("a")
        await spend(lab, "a", 190)

    run(scenario)


@pytest.mark.slow
def test_a_new_day_opens_no_more_of_a_budget_than_is_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    """Also where a call waits for another limit at midnight: a crash costs all that is open."""
    long_days(monkeypatch)

    async def scenario() -> None:
        lab = Lab(Work(limit=2, per=15.0, cents=(200, "day")).agent)
        await form_later_in_the_day(lab, 900.0)
        await spend(lab, "a", 80, times=2)
        await anyio.sleep(995.0 - lab.loop.time())
        await spend(lab, "a", 1, times=3)
        assert lab.loop.time() > 1005.0
        lab.kill("a")
        lab.start("a")
        assert quota_report.quotas(lab.engine("a"))["limits"][0]["spent"] <= 10

    run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("names", ["a", "ab"])
def test_a_replica_that_is_ended_as_it_should_be_costs_nothing_of_a_budget(
    names: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    long_days(monkeypatch)

    async def scenario() -> None:
        lab = Lab(Work(cents=(1000, "day")).agent, names)
        await form_later_in_the_day(lab)
        for _ in range(3):
            await spend(lab, "a", 1)
            await lab.leave("a")
            lab.start("a")
            await anyio.sleep(60.0)
        assert 3 <= quota_report.quotas(lab.engine("a"))["limits"][0]["spent"] < 10

    run(scenario)


@pytest.mark.slow
def test_what_calls_wait_for_while_their_replica_ends_is_not_spent(monkeypatch: pytest.MonkeyPatch) -> None:
    """The provider asked for a pause that is longer than a replica waits for its handlers."""
    long_days(monkeypatch)
    work = Work(cents=(1000, "day"))

    async def do(ctx: Context, payload: Any) -> None:
        async with ctx.quota("llm", cents=40):
            pass

    async def scenario() -> None:
        lab = Lab(work.agent, "ab")
        engine = await form_later_in_the_day(lab)
        work.do = do
        engine.quotas.cooling.record_notice("llm", "", LimitNotice(300.0, refused=False))
        await anyio.sleep(1.0)
        for number in range(10):
            lab.put("do", key=f"{number}")
        await lab.sure(lambda: permits(lab).free >= 40)
        await lab.leave("a")
        account = lab.engine("b").quotas.resource_states["llm/cents"].account
        await lab.sure(lambda: account.held == 1000)
        assert quota_report.quotas(lab.engine("b"))["limits"][0]["spent"] == 0

    run(scenario)


def test_a_call_that_was_refused_spends_nothing_of_a_budget() -> None:
    work = Work(cents=(10, "day"))

    async def do(ctx: Context, payload: Any) -> None:
        async with ctx.quota("llm", cents=10, timeout=5.0) as spend:
            for status in payload:
                spend.answered(status, {})
            if payload[-1] != 200:
                raise ValueError("refused")

    async def scenario() -> None:
        lab = Lab(work.agent)
        await lab.form()
        work.do = do
        for status in (401, 402, 403, 404, 429, 503, 529):
            assert (await lab.outcome("do", [status], f"{status}"))[1].startswith("ValueError")
        assert (await lab.outcome("do", [429, 200], "answered"))[0]
        ok, error = await lab.outcome("do", [200], "spent")
        assert not ok
        assert error.startswith("QuotaTimeout")

    run(scenario)


@pytest.mark.slow
def test_the_last_of_a_budget_is_not_divided_among_those_for_whom_it_is_too_little(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    long_days(monkeypatch)

    async def scenario() -> None:
        lab = await lab_of(200)
        for name in "ab":
            await spend(lab, name, 10, times=8)
        done: list[str] = []

        async def last(name: str) -> None:
            try:
                await spend(lab, name, 30)
            except QuotaTimeout:
                return
            done.append(name)

        async with anyio.create_task_group() as group:
            for name in "ab":
                group.start_soon(last, name)
        assert len(done) == 1

    run(scenario)


@pytest.mark.soak
def test_a_task_waits_for_the_next_day_whatever_its_time_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    long_days(monkeypatch)
    work = Work(cents=(10, "day"))

    async def do(ctx: Context, payload: Any) -> None:
        async with ctx.quota("llm", cents=10):
            pass

    async def scenario() -> None:
        lab = Lab(work.agent)
        await lab.form()
        work.do = do
        assert (await lab.outcome("do"))[0]
        lab.put("do", key="two")
        assert await lab.until(lambda: lab.state("do/two").done is not None, 1500.0)
        done = lab.state("do/two").done
        assert done is not None
        assert done.ok, done

    run(scenario)


async def spend_a_cent(ctx: Context, payload: Any) -> None:
    async with ctx.quota("llm", cents=1):
        pass


async def nothing(ctx: Context, payload: Any) -> None:
    pass


@pytest.mark.slow
def test_tasks_that_wait_for_the_next_day_leave_room_for_others(monkeypatch: pytest.MonkeyPatch) -> None:
    long_days(monkeypatch)
    work = Work(cents=(10, "day"))
    work.agent.task("other")(nothing)

    async def scenario() -> None:
        lab = Lab(work.agent, "ab", replace(LAN, slots=2))
        await form_later_in_the_day(lab, 900.0 - WAITED_LONG_S)
        work.do = spend_a_cent
        for number in range(30):
            lab.put("do", key=f"{number}")
        await anyio.sleep(WAITED_LONG_S + 20.0)  # they start in batches, and each records once that it waits long
        assert all(0 < len(engine.executor.running) <= 4 for engine in lab.live())
        waits = [reporting.explain(engine, f"do/{number}") for engine in lab.live() for number in range(30)]
        assert any("wait for a quota here" in str(story) for story in waits)
        entries = lab.engine("a").ledger.document.entry_count
        await anyio.sleep(60.0)
        assert lab.engine("a").ledger.document.entry_count == entries, "nobody hands them round"
        began = lab.loop.time()
        for number in range(10):
            assert (await lab.outcome("other", key=f"{number}"))[0]
        assert lab.loop.time() - began < 2.0
        assert await lab.until(lambda: len(lab.engine("a").claims.open) == 10, 1200.0)

    run(scenario)


def test_another_attempt_begins_in_the_slot_of_a_task_that_waits_for_the_next_day(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Also where nothing else ends that day."""
    long_days(monkeypatch)
    work = Work(cents=(10, "day"))

    async def do(ctx: Context, payload: Any) -> None:
        async with ctx.quota("llm", cents=10):
            pass

    @work.agent.task("stumbles", retries=1)
    async def stumbles(ctx: Context, payload: Any) -> None:
        if ctx.attempt == 1:
            raise ValueError("not yet")

    async def scenario() -> None:
        lab = Lab(work.agent, settings=replace(LAN, slots=1, retry_wait_s=2.0))
        await lab.form()
        work.do = do
        assert (await lab.outcome("do"))[0]
        lab.put("stumbles")
        await lab.sure(lambda: lab.state("stumbles/k").tries is not None)
        lab.put("do", key="two")
        await lab.sure(lambda: lab.state("stumbles/k").done is not None)
        assert lab.state("do/two").done is None

    run(scenario)


def test_a_task_of_whose_calls_one_waits_no_longer_leaves_room_for_others(monkeypatch: pytest.MonkeyPatch) -> None:
    """The other call waits for the next day."""
    long_days(monkeypatch)
    work = Work(cents=(10, "day"))
    work.agent.task("other")(nothing)

    async def first(ctx: Context, payload: Any) -> None:
        async with ctx.quota("llm", cents=10):
            pass

    async def do(ctx: Context, payload: Any) -> None:
        async def call(within_s: float | None) -> None:
            with suppress(QuotaTimeout):
                async with ctx.quota("llm", cents=10, timeout=within_s):
                    pass

        await asyncio.gather(call(10.0), call(None))

    async def scenario() -> None:
        lab = Lab(work.agent, settings=replace(LAN, slots=1))
        await lab.form()
        work.do = first
        assert (await lab.outcome("do", key="first"))[0]
        work.do = do
        lab.put("do")
        await anyio.sleep(20.0)
        assert (await lab.outcome("other"))[0]
        assert lab.state("do/k").done is None

    run(scenario)


def test_who_has_tasks_that_wait_for_the_next_day_does_others_for_a_paused_replica(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    long_days(monkeypatch)
    work = Work(cents=(10, "day"))
    work.agent.task("other")(nothing)

    async def scenario() -> None:
        lab = Lab(work.agent, "ab", replace(LAN, slots=2))
        engine = await lab.form()
        work.do = spend_a_cent
        for number in range(30):
            lab.put("do", key=f"{number}")
        await lab.sure(lambda: bool(lab.engine("b").executor.waits.throttled))
        engine.control.issue(Target(replica="a"), "pause", "", lambda ordered: None)
        for number in range(10):
            assert (await lab.outcome("other", key=f"{number}"))[0]

    run(scenario)
