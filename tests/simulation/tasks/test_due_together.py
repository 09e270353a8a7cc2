"""Tasks that become due together start in the order of their submission."""

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce import FileSink
from actonce.testing import Harness

START = "2030-01-07T08:50:00Z"
DUE = "2030-01-07T09:00:00Z"
NUMBERS = list(range(12))


def mailer():
    agent = new_agent("mailer")
    agent.sink("out", FileSink("unused.jsonl"))

    @agent.task("part", concurrency=1)
    async def part(ctx, number):
        await ctx.post("out", number)

    @agent.task("gate")
    async def gate(ctx, _):
        await ctx.wait_for("open")

    return agent


def submit(bot, numbers, **options):
    """The keys sort the other way round, so that they cannot explain the order."""
    return [bot.submit("part", number, key=99 - number, run=False, **options) for number in numbers]


@pytest.mark.parametrize("pause", ["0s", "590s"], ids=["all_early", "some_just_before"])
def test_tasks_with_one_start_time_keep_their_order(pause):
    with Harness(mailer(), start=START) as bot:
        submit(bot, NUMBERS[:6], not_before=DUE)
        bot.skip(pause)
        submit(bot, NUMBERS[6:], not_before=DUE)
        bot.skip("1h")
        assert bot.posts() == NUMBERS


def test_they_keep_it_after_a_crash():
    with Harness(mailer(), start=START) as bot:
        submit(bot, NUMBERS, not_before=DUE)
        bot.skip("1m")
        bot.crash()
        bot.skip("1h")
        assert bot.posts() == NUMBERS


def test_priority_goes_before_age():
    with Harness(mailer(), start=START) as bot:
        submit(bot, NUMBERS[:6], not_before=DUE)
        submit(bot, NUMBERS[6:], not_before=DUE, priority=1)
        bot.skip("1h")
        assert bot.posts() == NUMBERS[6:] + NUMBERS[:6]


def test_tasks_that_wait_for_one_task_keep_their_order():
    with Harness(mailer(), start=START) as bot:
        first, last = bot.submit("gate"), bot.submit("gate")
        submit(bot, NUMBERS[:6], after=[first, last])
        submit(bot, NUMBERS[6:], after=[last])
        first.signal("open")
        last.signal("open")
        bot.skip("1m")
        assert bot.posts() == NUMBERS


@pytest.mark.parametrize(("names", "is_down"), [("abc", False), ("a", True)], ids=["mesh", "down_when_due"])
def test_replicas_keep_the_order(names, is_down):
    started = []
    agent = new_agent("mailer")

    @agent.task("part", concurrency=1)
    async def part(ctx, number):
        started.append(number)

    async def scenario():
        lab = Lab(agent, names)
        await lab.form()
        due_s = lab.world().wall() + 2
        for number in NUMBERS:
            lab.submit(names[number % len(names)], "part", number, str(99 - number), not_before=due_s)
            await lab.sure(lambda count=number + 1: len(lab.acknowledged) == count)
        if is_down:
            lab.kill("a")
            await lab.lapse(5)
            lab.start("a")
        await lab.sure(lambda: len(started) == len(NUMBERS))

    run(scenario)
    assert started == NUMBERS
