"""`rate=` on one replica, as users write it. Its clock is virtual."""

import asyncio
from datetime import timedelta

import pytest
from tests.agents import new_agent

from actonce import Concurrency, ConfigError, PayloadInvalid, Rate
from actonce.model.cell_refusals import declared_refusals
from actonce.testing import explore

PER_PERSON = Rate(1, "1m", key=lambda page: page["to"])


class Pager:
    """An agent that notes when each run of its handler begins."""

    def __init__(self, rate=PER_PERSON, runs=None, **options):
        self.agent = new_agent("oncall")
        self.runs = [] if runs is None else runs
        self.is_broken = False

        @self.agent.task("page", rate=rate, **options)
        async def page(ctx, page):
            self.runs.append((page.get("name", page["to"]), self.wall()))
            if self.is_broken or ctx.attempt <= page.get("fails", 0):
                raise ValueError("busy")
            await asyncio.sleep(page.get("works", 0))
            if "sleeps" in page:
                await ctx.sleep(page["sleeps"])
            if "escalates" in page:
                await ctx.gather(await ctx.spawn("page", {"to": page["escalates"], "name": "child"}))

    def start(self, run_agent):
        self.harness = run_agent(self.agent)
        return self.harness

    def wall(self):
        return self.harness._replica.engine.world.wall()

    def deploy(self, rate, **options):
        newer = Pager(rate, self.runs, **options)
        newer.harness = self.harness
        self.harness.deploy(newer.agent)

    def send(self, *pages, **options):
        pages = [{"to": page} if isinstance(page, str) else page for page in pages]
        return [self.harness.submit("page", page, run=False, **options) for page in pages]

    @property
    def times(self):
        """The name of each run with its time since the first, to ten seconds."""
        return [(name, round(at - self.runs[0][1], -1)) for name, at in self.runs]


@pytest.fixture
def make(run_agent):
    def make(*rate, **options):
        pager = Pager(*rate, **options)
        pager.start(run_agent)
        return pager

    return make


def test_each_key_has_its_rate(make):
    pager = make()
    pager.send("ann", "ann", "ann", "bob")
    pager.harness.skip("10m")
    assert sorted(pager.times) == [("ann", 0), ("ann", 60), ("ann", 120), ("bob", 0)]


def test_the_period_slides(make):
    pager = make(Rate(2, timedelta(minutes=1)))
    pager.send("a")
    pager.harness.skip("40s")
    pager.send("b", "c", "d", "e")
    pager.harness.skip("10m")
    assert pager.times == [("a", 0), ("b", 40), ("c", 60), ("d", 100), ("e", 120)]


def test_a_high_limit_is_used_up_and_not_exceeded(make):
    pager = make(Rate(120, "1m"))
    pager.send(*["ann"] * 130)
    pager.harness.skip("2m")
    assert pager.times == [("ann", 0)] * 120 + [("ann", 60)] * 10


def test_priority_comes_before_age_and_a_delayed_task_joins_when_it_is_due(make):
    pager = make(Rate(1, "1m"))
    pager.send("first")
    pager.send("delayed", delay="30s")
    pager.harness.skip("10s")
    pager.send("old", "young")
    pager.send("urgent", priority=5)
    pager.harness.skip("10m")
    assert pager.times == [("first", 0), ("urgent", 60), ("old", 120), ("young", 180), ("delayed", 240)]


def test_attempts_and_replays_neither_wait_nor_count(make):
    pager = make()
    pager.send({"to": "ann", "fails": 1, "sleeps": 100}, {"to": "ann", "name": "second"})
    pager.harness.skip("110s")
    pager.send({"to": "ann", "name": "third"})
    pager.harness.skip("10m")
    assert pager.times == [("ann", 0), ("ann", 0), ("second", 60), ("ann", 100), ("third", 120)]


def test_an_operators_retry_is_a_new_start(make):
    pager = make(retries=0)
    pager.is_broken = True
    (task,) = pager.send("ann")
    pager.harness.skip("10s")
    pager.is_broken = False
    task.retry()
    pager.harness.skip("10m")
    assert (task.state, pager.times) == ("done", [("ann", 0), ("ann", 60)])


def test_a_cancelled_task_ends_at_once_and_uses_no_start(make):
    pager = make()
    _, second, _ = pager.send("ann", "ann", "ann")
    pager.harness.skip("10s")
    second.cancel()
    assert second.state == "cancelled"
    pager.harness.skip("10m")
    assert pager.times == [("ann", 0), ("ann", 60)]


def test_a_long_task_does_not_hold_up_the_next(make):
    pager = make()
    pager.send({"to": "ann", "works": 200}, "ann")
    pager.harness.skip("5m")
    assert pager.times == [("ann", 0), ("ann", 60)]


def test_a_parent_may_gather_a_child_with_its_key(make):
    pager = make()
    (parent,) = pager.send({"to": "ann", "escalates": "ann"})
    pager.harness.skip("5m")
    assert (parent.state, ("child", 60) in pager.times) == ("done", True)


def test_a_task_that_waits_for_its_rate_takes_no_place_in_a_concurrency_limit(make):
    pager = make(concurrency=1)
    pager.send(*({"to": person, "works": 10} for person in ("ann", "ann", "bob", "cy")))
    pager.harness.skip("5m")
    assert [at for _, at in pager.times] == [0, 10, 20, 60]


def test_a_task_that_waits_for_a_place_does_not_hold_up_its_rate(make):
    pager = make(Rate(1, "10s"), concurrency=Concurrency(1, key=lambda page: page["to"]))
    pager.send(*({"to": person, "works": 100} for person in ("ann", "ann", "ann", "bob")))
    pager.harness.skip("6m")
    assert pager.times == [("ann", 0), ("bob", 10), ("ann", 100), ("ann", 200)]


def test_turns_keep_their_order(make):
    pager = make(conversation=lambda page: "incident")
    pager.send("ann", "ann", "bob")
    pager.harness.skip("5m")
    assert pager.times == [("ann", 0), ("ann", 60), ("bob", 60)]


def test_a_long_period_outlasts_a_crash(make):
    pager = make(Rate(1, "3d"))
    pager.send("ann")
    pager.harness.skip("2d")
    pager.harness.crash()
    pager.send("bob")
    pager.harness.skip("2d")
    assert pager.times == [("ann", 0), ("bob", 3 * 86_400)]


def test_the_occurrences_of_a_schedule_keep_the_rate(run_agent):
    pager = Pager()

    @pager.agent.task("plan")
    async def plan(ctx, name):
        await ctx.schedule(name, "page", {"to": "ann"}, at=await ctx.now() + timedelta(hours=1))

    harness = pager.start(run_agent)
    harness.submit("plan", "one")
    harness.submit("plan", "two")
    harness.skip("2h")
    assert pager.times == [("ann", 0), ("ann", 60)]


@pytest.mark.parametrize("options", [{}, {"concurrency": 2}, {"conversation": lambda page: page["name"]}])
def test_a_deploy_gives_a_rate_to_the_tasks_that_have_not_begun(make, options):
    pager = make(None, **options)
    pager.send(*({"to": "ann", "name": name} for name in "abc"), delay="1h")
    pager.deploy(PER_PERSON, **options)
    pager.harness.skip("2h")
    assert [at for _, at in pager.times] == [0, 60, 120]


def test_a_new_rate_lets_the_tasks_go_on_that_have_begun(make):
    pager = make(None)
    tasks = pager.send(*[{"to": "ann", "sleeps": 100}] * 3)
    pager.harness.skip("50s")
    pager.deploy(PER_PERSON)
    pager.harness.skip("55s")
    assert [task.state for task in tasks] == ["done"] * 3


@pytest.mark.parametrize(
    ("rate", "times"), [(None, [0, 10, 10]), (Rate(1, "20s"), [0, 20, 40]), (Rate(2, "5m"), [0, 10, 300])]
)
def test_a_deploy_changes_or_lifts_a_rate(make, rate, times):
    pager = make(Rate(1, "1m"))
    pager.send("ann", "ann", "ann")
    pager.harness.skip("10s")
    pager.deploy(rate)
    pager.harness.skip("10m")
    assert [at for _, at in pager.times] == times


@pytest.mark.parametrize(("page", "says"), [({}, "function of 'page' raised KeyError"), ({"to": None}, "of a 'page'")])
def test_a_bad_key_refuses_the_submission(make, page, says):
    with pytest.raises(PayloadInvalid, match=f"the rate key {says}"):
        make().send(page)


@pytest.mark.parametrize(
    ("declare", "says"),
    [
        (lambda: Rate(0, "1m"), "whole number"),
        (lambda: Rate(True, "1m"), "whole number"),
        (lambda: Rate(0.5, "1m"), "whole number"),
        (lambda: Rate(1, 0), "longer than zero"),
        (lambda: Rate(1, "1 month"), "no fixed length"),
        (lambda: Rate(1, None), "not a duration"),
        (lambda: Rate(1, 1e30), "from 1ms to 3650d"),
        (lambda: Rate(1, "1m", key="to"), "a sync function"),
        (lambda: Pager(10), r"use Rate\(10"),
        (lambda: Pager("10/s"), r"use Rate\(10"),
    ],
)
def test_a_bad_value_is_refused_at_the_declaration(declare, says):
    with pytest.raises(ConfigError, match=says):
        declare()


def test_a_cell_needs_consent_to_apply_a_rate_on_its_own():
    (refusal,) = declared_refusals(Pager().agent, per_cell_limits=False)
    assert "Rate(..., per_cell=True)" in str(refusal)
    assert not list(declared_refusals(Pager().agent, per_cell_limits=True))
    assert not list(declared_refusals(Pager(Rate(1, "1m", per_cell=True)).agent, per_cell_limits=False))


@pytest.mark.slow
def test_explore_raises_no_false_alarm():
    agent = new_agent("oncall")
    starts = {}

    async def look(name):
        return name

    @agent.task("page", rate=Rate(1, "1h"))
    async def page(ctx, name):
        starts.setdefault(name, (await ctx.now()).timestamp())
        await ctx.step("look", look, name)

    def scenario(bot):
        starts.clear()
        first, second = (bot.submit("page", name, key=name) for name in ("first", "second"))
        assert list(starts) == ["first"]
        second.result(within="2h")
        assert (first.state, starts["second"] - starts["first"] > 3_590) == ("done", True)

    assert explore(agent, scenario, faults=["crash", "cut", "repair"], sample=6).takeovers
