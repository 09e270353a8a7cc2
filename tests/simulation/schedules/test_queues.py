"""By default, a cron job queues its occurrences behind an unfinished one, up to a limit."""

import asyncio

import pytest
from tests.agents import new_agent
from tests.runtime.harness import run
from tests.simulation.schedules.clockwork import Clockwork

from actonce.facade.queries import Queries
from actonce.features.schedules import scheduler, standstills
from actonce.testing import Harness

START = "2030-01-01T00:30:00Z"


@pytest.fixture
def queue_of_ten(monkeypatch):
    monkeypatch.setattr(standstills, "QUEUED_MAX", 10)


def hourly(*, declare=lambda agent: agent.cron("0 * * * *"), guard="majority"):
    """Return an agent whose first occurrence waits for a signal, and the list of the hours that it has billed."""
    agent = new_agent("shop", guard=guard)
    billed = []

    @declare(agent)
    async def bill(ctx, occurrence):
        if occurrence["slot"] == "2030-01-01T01:00:00Z":
            await ctx.wait_for("go")
        billed.append(occurrence["slot"])

    return agent, billed


def hours(*numbers):
    return [f"2030-01-{1 + number // 24:02}T{number % 24:02}:00:00Z" for number in numbers]


def first_of(bot):
    return bot.task("cron:bill:2030-01-01T01:00:00Z")


def warns_of_a_full_queue(bot):
    return "skips new occurrences" in str(Queries(bot._replica.engine).warnings())


@pytest.mark.parametrize("guard", ["majority", "available"])
def test_the_queued_run_in_order_and_each_further_one_is_named(queue_of_ten, guard, caplog):
    agent, billed = hourly(guard=guard)
    with Harness(agent, start=START, schedules=True) as bot:
        bot.skip("10h")
        assert not warns_of_a_full_queue(bot)
        bot.crash()
        bot.skip("3h")
        assert (billed, warns_of_a_full_queue(bot)) == ([], True)
        first_of(bot).signal("go")
        bot.skip("1h")
        assert (billed, warns_of_a_full_queue(bot)) == (hours(*range(1, 12), 14), False)
    skipped = [record.args[1] for record in caplog.records if "skips its occurrence" in record.msg]
    assert skipped == hours(12, 13)


@pytest.mark.parametrize(
    ("declare", "expected"),
    [
        (lambda agent: agent.cron("0 * * * *", overlap="queue"), range(1, 16)),
        (lambda agent: agent.cron("0 * * * *", overlap="skip"), [1]),
        (lambda agent: agent.every("1h"), [1]),
    ],
)
def test_other_schedules_have_no_limit_or_no_queue(queue_of_ten, declare, expected, caplog):
    agent, billed = hourly(declare=declare)
    with Harness(agent, start=START, schedules=True) as bot:
        bot.skip("15h")
        assert not warns_of_a_full_queue(bot)
        first_of(bot).signal("go")
        bot.skip("1m")
    assert billed == hours(*expected)
    assert "skips its occurrence" not in caplog.text


def test_cancelling_queued_occurrences_starts_none_out_of_turn(monkeypatch):
    monkeypatch.setattr(scheduler, "AFTER_MAX", 4)
    agent, billed = hourly()
    with Harness(agent, start=START, schedules=True) as bot:
        bot.skip("9h")
        for slot in hours(*range(3, 9)):
            bot.task(f"cron:bill:{slot}").cancel()
        assert billed == []
        first_of(bot).signal("go")
        bot.skip("1m")
    assert sorted(billed) == hours(1, 2, 9)


@pytest.mark.seeds(slow=[1], soak=range(2, 10))
def test_a_hundred_wait_through_a_failover_and_then_run_in_order(seed, caplog):
    async def scenario():
        cluster = Clockwork(seed, "abc", overlap=None, work_s=1000.0)
        await cluster.form()
        await asyncio.sleep(110)
        assert [engine.ledger.tasks.open_count() for engine in cluster.live()] == [101] * 3
        cluster.work_s = 0.05
        for name in "abc":
            cluster.restart(name)
            assert await cluster.whole()
        await cluster.sure(lambda: len(cluster.slots()) > 120, 120)
        posted = [post.body for post in cluster.feed.posts]
        assert posted == sorted(set(posted))
        assert 1 <= caplog.text.count("skips its occurrence") <= 4

    run(scenario)
