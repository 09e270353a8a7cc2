"""A schedule that stands still behind an unfinished occurrence is reported, and no other is."""

import asyncio

import pytest
from tests.agents import new_agent
from tests.marks import first_is_quick
from tests.runtime.harness import run
from tests.simulation.schedules.reminders import ADA, Reminders

from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.features.schedules import standstills
from actonce.testing import Harness


@pytest.mark.parametrize("case", first_is_quick([("available", ADA), ("majority", None)]))
def test_every_replica_warns_until_the_occurrence_ends(case, monkeypatch):
    monkeypatch.setattr(standstills, "STANDSTILL_S_MIN", 0)
    guard, conversation = case

    async def scenario():
        def warning():
            return [name for name in "ab" if "stands still" in str(Queries(lab.engine(name)).warnings())]

        lab = Reminders("ab", guard=guard)
        await lab.form()
        await lab.create("pills", every=2, do=[["sleep", "9d"]], conversation=conversation)
        await asyncio.sleep(6)
        assert warning() == []
        await asyncio.sleep(4)
        assert warning() == ["a", "b"]
        lab.kill("b")
        lab.start("b")
        await asyncio.sleep(0.1)
        assert warning() == ["a", "b"]
        assert await lab.whole()
        (task,) = (task for task, state in lab.engine("a").ledger.state.tasks.items() if state.done is None)
        assert task in str(Queries(lab.engine("a")).warnings())
        await lab.ask("a", Commands.cancel, task)
        await asyncio.sleep(1)
        assert warning() == []

    run(scenario)


@pytest.mark.parametrize(
    ("options", "takes", "lines"),
    [
        ({}, "30d", 1),
        ({"guard": "majority"}, "30d", 1),
        ({"overlap": "queue"}, "30d", 1),
        ({"overlap": "skip"}, "30d", 1),
        ({"overlap": "allow"}, "30d", 0),
        ({"overlap": "skip"}, "60h", 0),
    ],
)
def test_a_declared_schedule_logs_its_standstill_once(caplog, options, takes, lines):
    agent = new_agent("assistant")

    @agent.cron("0 9 * * *", **options)
    async def digest(ctx, occurrence):
        await ctx.sleep(takes)

    with Harness(agent, start="2030-01-07T08:00:00Z", schedules=True) as bot:
        bot.skip("7d")
    assert caplog.text.count("'cron:digest' stands still") == lines
