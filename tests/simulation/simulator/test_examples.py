"""Every example agent survives simulated faults, and a run that does not finish says what is left."""

import asyncio
import logging

import pytest
from tests.agents import new_agent
from tests.simulation.simulator.examples import EXAMPLES, stand_ins  # noqa: F401

from actonce import ConfigError
from actonce.model.loading import load_agent
from actonce.sim.adopt import Adopted
from actonce.sim.batch import Order, scenario
from actonce.sim.plan import DiskFull, Mix, from_json
from actonce.sim.run import NOT_IN_TIME, Scenario, run_seed


@pytest.mark.slow
@pytest.mark.usefixtures("stand_ins")
@pytest.mark.parametrize("example", sorted(EXAMPLES.glob("*.py")), ids=lambda path: path.stem)
@pytest.mark.parametrize("numbers", [(1,), pytest.param((2, 3), marks=pytest.mark.soak)], ids=str)
def test_every_example_survives_faults(example, numbers):
    target = f"{example}:agent"
    order = Order(
        target=target,
        seconds=45.0 if load_agent(target).schedules else 12.0,  # the first full minute comes after 40 s
        tasks=4,
        weights=tuple((fault, weight) for fault, weight in Mix().weights if fault != "Burst"),
        patience_s=120.0,  # for the examples' quotas
    )
    faults, make_agent, _ = scenario(order)
    outcomes = [run_seed(seed, faults, make_agent) for seed in numbers]
    assert [(outcome.violations, outcome.errors) for outcome in outcomes] == [([], {})] * len(numbers)
    assert any(outcome.posts for outcome in outcomes)


def scheduled(handler, period):
    agent = new_agent("clock")
    agent.every(period, name="tick", timeout=None)(handler)
    return Adopted(agent)


def test_a_full_disk_that_an_idle_replica_never_noticed_ends_with_the_other_faults():
    async def tick(ctx, slot):  # from second 3 to 10: nothing is written between the fault and the healing
        await asyncio.sleep(7.0)

    plan = (DiskFull(at=3.0, replica="a", for_s=0.1),)
    outcome = run_seed(1, Scenario(seconds=8.5, work=()), scheduled(tick, "13s"), plan)
    assert outcome.violations == []


@pytest.mark.parametrize("fields", ['"at": NaN, "for_s": 1', '"at": Infinity, "for_s": 1', '"at": 1, "for_s": NaN'])
def test_a_plan_with_a_time_that_never_comes_is_refused(fields):
    with pytest.raises(ConfigError, match=r"not a plan: .* of Crash"):
        from_json(f'[["Crash", {{"replica": "a", {fields}}}]]')


def test_a_run_that_does_not_finish_names_the_task(monkeypatch):
    async def hang(ctx, slot):
        await asyncio.Event().wait()

    monkeypatch.setattr("actonce.sim.run.LIVENESS_S", 1.0)
    [violation] = run_seed(1, Scenario(seconds=6.0, work=()), scheduled(hang, "5s"), ()).violations
    assert violation.startswith(f"{NOT_IN_TIME}: cron:tick:2023-11-14T22:13:25Z")
    assert "still open on a" in violation


def test_a_simulation_leaves_the_log_level_as_it_was(caplog):
    caplog.set_level(logging.INFO, logger="actonce.handlers")
    agent = new_agent("pond")
    failed = []

    @agent.task("reply", retries=0)
    async def reply(ctx, payload):
        failed.append(payload)
        raise ValueError("no")

    run_seed(1, Scenario(seconds=3.0, tasks=3), lambda world, feed: agent, plan=[])
    assert failed
    assert not caplog.records
    assert logging.getLogger("actonce.handlers").level == logging.INFO
