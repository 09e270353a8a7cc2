"""The growth of one wake-up of a sleeping loop."""

from tests.budgets.growth import START, calls_of, check_growth

from actonce import Agent
from actonce.testing import Harness

agent = Agent("worker")


async def poll(number):
    return f"nothing new in round {number}"


@agent.task("watch")
async def watch(ctx, rounds: int) -> None:
    for number in range(rounds + 2):
        await ctx.step("poll", poll, number)
        await ctx.sleep(0.01 if number < rounds else "1h")  # the short sleeps only make the history


def calls_of_wake_up(rounds):
    """Those of the seconds in which the task is loaded, replayed, and goes to sleep again."""
    with Harness(agent, start=START, timeout=None) as bot:
        task = bot.submit("watch", rounds)
        bot.skip("59m")
        calls = calls_of(lambda: bot.skip("2m"))
        bot.skip("1h")
        task.result()
    assert sum(count for function, count in calls.items() if function.endswith(": poll")) == 1
    return calls


def test_a_wake_up_pays_once_for_each_earlier_round():
    check_growth("wake-up of a sleeping loop: Python calls", calls_of_wake_up)
