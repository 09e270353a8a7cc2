"""`explore(..., replicas=2)`: a pair with a simulated tie-breaker."""

import re

import pytest
from tests.agents import new_agent

from actonce import FileSink
from actonce.testing import explore

bank = []


async def charge():
    bank.append(40)


def shop(*, guard="majority", charges_in_a_step=False):
    """It declares no lock, as if that came from `--lock`."""
    agent = new_agent("shop", guard=guard)
    agent.sink("room", FileSink("room.jsonl"))

    @agent.task("order")
    async def order(ctx, _):
        await (ctx.step if charges_in_a_step else ctx.effect)("charge", charge)
        await ctx.post("room", "paid")

    return agent


def buy(bot):
    bank.clear()
    bot.submit("order").result()
    assert bank == [40]
    assert bot.posts() == ["paid"]


@pytest.mark.parametrize("seed", [0, 1])
@pytest.mark.parametrize(
    ("kind", "is_taken_over"), [("crash", True), ("cut", True), ("offline", True), ("alone", False)]
)
def test_the_winner_of_the_tie_goes_on_before_the_loser_is_back(kind, is_taken_over, seed):
    def scenario(bot):
        buy(bot)
        raise RuntimeError("the end")

    with pytest.raises(AssertionError, match="RuntimeError: the end") as failed:
        explore(shop(), scenario, replicas=2, seed=seed, only=f"{kind} after effect charge")
    events = re.findall(r"(?m)^ +[\d.]+ s  (\w+) +(.*)", str(failed.value))
    (struck,) = (who for who, what in events if "FAULT" in what)
    (winner, posted), (loser, back) = (
        (who, what) for who, what in events if re.search("room happens|again|restarts", what)
    )
    assert "room happens" in posted
    assert back in ("restarts", "is connected again")
    assert {winner, loser} == {"a", "b"}
    assert (winner != struck) == is_taken_over


@pytest.mark.slow
def test_each_cut_is_tried_with_either_winner():
    trials = explore(shop(), buy, replicas=2, faults=["cut"]).trials
    points = [trial.removeprefix("cut ") for trial in trials if trial.startswith("cut ")]
    assert points
    assert trials == [f"{kind} {point}" for kind in ("cut", "alone") for point in points]


@pytest.mark.slow
def test_a_charge_in_a_step_is_found():
    with pytest.raises(AssertionError, match='fails in the trial "crash during step charge"'):
        explore(shop(charges_in_a_step=True), buy, replicas=2, faults=["crash"])


@pytest.mark.parametrize("replicas", [2, 3])
def test_a_fenced_agent_needs_no_lock_of_its_own(replicas):
    agent = shop(guard="fenced")
    assert explore(agent, buy, replicas=replicas, only="crash after effect charge").takeovers == 1
    assert agent.locks is None
