"""Agents of users in the simulator: what `actonce simulate` tells them."""

from threading import Event, Thread
from typing import Any

import pytest
from tests.agents import new_agent

from actonce import Context
from actonce.cli.simulate import _print
from actonce.sim import plain
from actonce.sim.adopt import Adopted, work_of
from actonce.sim.batch import Summary, _add, describe
from actonce.sim.cluster import simulate
from actonce.sim.plan import Mix
from actonce.sim.run import Scenario, run_seed


@pytest.mark.slow
def test_what_a_handler_puts_off_until_later_is_no_violation() -> None:
    agent = new_agent("kevin")

    @agent.task("ask", example={})
    async def ask(ctx: Context, payload: Any) -> None:
        await ctx.spawn("remind", {}, delay="1h")

    @agent.task("remind")
    async def remind(ctx: Context, payload: Any) -> None: ...

    made = Scenario(seconds=2.0, tasks=10, work=work_of(agent, {}), mix=Mix(weights=(("Crash", 1),)))
    outcome = run_seed(1, made, Adopted(agent))
    assert outcome.violations == []
    assert outcome.sometimes["due later"] > 0


@pytest.mark.slow
def test_tasks_that_fail_are_counted_by_kind(capsys: pytest.CaptureFixture[str]) -> None:
    agent = new_agent("kevin")

    @agent.task("works", example={})
    async def works(ctx: Context, payload: Any) -> str:
        return "done"

    @agent.task("fails", retries=0, example={})
    async def fails(ctx: Context, payload: Any) -> None:
        raise ValueError("planted")

    made = Scenario(seconds=2.0, tasks=10, work=work_of(agent, {}), mix=Mix(weights=(("Crash", 1),)))
    outcome = run_seed(1, made, Adopted(agent))
    assert outcome.violations == []
    assert outcome.sometimes["failed fails"] > 0
    assert outcome.sometimes["failed works"] == 0
    summary = Summary(took_s=1.0)
    _add(summary, describe(outcome, events=False))
    assert summary.unproved == ["fails"]
    _print(summary, "actonce simulate")
    printed = capsys.readouterr().out
    count = outcome.sometimes["failed fails"]
    assert f"failed tasks       fails {count}, all that there were: ValueError: planted" in printed
    assert "failed fails" not in printed


@pytest.mark.parametrize("raises", [True, False])
def test_a_turn_that_was_taken_as_a_message_is_no_success_of_its_handler(raises):
    agent = new_agent("kevin")

    @agent.task("chat", conversation=lambda text: "ada", retries=0, example="hello")
    async def chat(ctx, text):
        await ctx.next_message(timeout=1)
        if raises:
            raise ValueError("planted")

    made = Scenario(seconds=2.0, tasks=7, work=work_of(agent, {}), mix=Mix(weights=(("Crash", 1),)))
    outcome = run_seed(1, made, Adopted(agent), plan=())
    assert 0 < outcome.sometimes["failed chat"] < outcome.tasks
    assert outcome.worked == ([] if raises else ["chat"])


def test_where_a_plain_handler_holds_up_everything_is_said(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    said, tell = Event(), plain.report_stall

    def telling(thread: Thread) -> None:
        tell(thread)
        said.set()

    async def scenario() -> bool:
        return bool(await plain.hand_over(lambda run_async: said.wait(10)))

    monkeypatch.setattr(plain, "STALL_S", 0.0)
    monkeypatch.setattr(plain, "report_stall", telling)
    assert simulate(scenario)
    assert "the simulation has stood still" in capsys.readouterr().err
