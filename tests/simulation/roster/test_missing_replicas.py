"""While replicas are missing, `status` says what still works, why each task waits, and what must keep running."""

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.cli.show import status_lines
from actonce.core.settings import LAN
from actonce.engine.census import OVERDUE_S
from actonce.facade.status import reporting
from actonce.mesh.condition import Condition
from actonce.tasks.claiming import claims

LATE_S = OVERDUE_S + 3
HEALTHY = {"lacks_majority": False, "warning": None}
KINDS = ("doubt", "flaky", "slow")


def shop():
    agent = new_agent("shop")

    async def pay():
        raise TimeoutError

    @agent.task("doubt")
    async def doubt(ctx, payload):
        await ctx.effect("pay", pay)

    @agent.task("flaky", retries=50)
    async def flaky(ctx, payload):
        raise ValueError

    @agent.task("slow")
    async def slow(ctx, payload):
        await ctx.step("think", anyio.sleep, 5)
        await ctx.effect("mail", anyio.sleep, 0)

    @agent.task("unguarded", guard="available")
    async def unguarded(ctx, payload):
        pass

    return agent


async def formed(names="abc"):
    lab = Lab(shop(), names)
    await lab.form()
    await lab.lapse(1)
    return lab


def status(lab, name="a"):
    return reporting.status(lab.engine(name))


def warning(lab, name="a"):
    """The warning for the dashboard, which the command line must show too."""
    facts = status(lab, name)
    assert f"degraded: {facts['availability']['warning']}" in status_lines(facts)
    return facts["availability"]["warning"]


@pytest.mark.parametrize("fault", [Lab.kill, Lab.isolate, Lab.pause], ids=["dead", "cut off", "frozen"])
def test_the_others_warn_of_one_missing_voter_and_say_that_work_goes_on(fault):
    async def scenario():
        lab = await formed()
        assert status(lab)["availability"] == HEALTHY
        fault(lab, "c")
        await lab.lapse(3)
        for name in "ab":
            assert not status(lab, name)["availability"]["lacks_majority"]
            assert warning(lab, name).startswith("1 of 3 voters is unreachable: c. Work goes on")
            assert "keep these running: a, b." in warning(lab, name)

    run(scenario)


def test_the_warning_outlasts_a_restart_and_ends_when_the_voter_returns():
    async def scenario():
        lab = await formed()
        lab.kill("c")
        await lab.lapse(2)
        lab.restart("a")
        await lab.lapse(4)
        assert warning(lab).startswith("1 of 3 voters is unreachable: c.")
        lab.start("c")
        await lab.sure(lambda: not status(lab)["degraded"])
        assert status(lab)["availability"] == HEALTHY

    run(scenario)


def test_the_warning_ends_when_another_replica_takes_the_place_of_the_voter():
    async def scenario():
        lab = Lab(shop(), "abcd")
        await lab.form("abc")
        lab.kill("c")
        await lab.sure(lambda: status(lab)["availability"] != HEALTHY)
        lab.start("d")
        await lab.sure(lambda: lab.engine("a").electorate.version.names == ("a", "b", "d"))
        await lab.sure(lambda: not status(lab)["degraded"])

    run(scenario)


def test_a_voter_that_stops_cleanly_is_missed_only_if_it_stays_away():
    async def scenario():
        lab = await formed()
        await lab.leave("c")
        await lab.lapse(LAN.voter_dead_after_s / 2)
        assert status(lab)["degraded"] == []
        await lab.lapse(LAN.voter_dead_after_s)
        assert warning(lab).startswith("1 of 3 voters is unreachable: c.")

    run(scenario)


def test_the_voter_of_a_pair_goes_on_and_its_backup_has_no_majority():
    async def scenario():
        lab = await formed("ab")
        lab.isolate("b")
        await lab.lapse(3)
        assert [status(lab, name)["availability"]["lacks_majority"] for name in "ab"] == [False, True]
        assert "Work goes on here." in warning(lab, "a")
        assert not any("Work goes on" in text for text in status(lab, "b")["degraded"])

    run(scenario)


@pytest.mark.modes(guard="available")
def test_an_unguarded_mesh_misses_its_replicas_and_never_a_majority():
    async def scenario():
        lab = await formed()
        for name, fact in [
            ("c", "1 of 3 replicas is unreachable: c."),
            ("b", "2 of 3 replicas are unreachable: b, c."),
        ]:
            lab.kill(name)
            await lab.lapse(3)
            assert warning(lab).startswith(fact)
            assert "Work goes on here." in warning(lab)
            assert not status(lab)["availability"]["lacks_majority"]

    run(scenario)


@pytest.mark.parametrize("fault", [Lab.kill, Lab.isolate], ids=["dead", "cut off"])
def test_without_a_majority_every_task_is_said_to_wait_for_it_or_for_a_person(fault):
    async def scenario():
        lab = await formed()
        tasks = [(kind, str(number)) for kind in KINDS for number in range(6)]
        for kind, key in tasks:
            lab.submit("a", kind, None, key)
        for name in "cb":
            await lab.lapse(2)
            fault(lab, name)
        await lab.lapse(LATE_S)
        facts = status(lab)
        assert facts["availability"]["lacks_majority"]
        assert "does not hear b, c." in warning(lab)
        assert {(row["kind"], row["cause"]) for row in facts["overdue"]} == {(kind, "guard") for kind in KINDS}
        assert not any("restart" in row["reason"].lower() for row in facts["overdue"])
        for kind, key in tasks:
            reason = reporting.explain(lab.engine("a"), f"{kind}/{key}")["waits"]
            assert reason.startswith("waits for a person" if kind == "doubt" else "minority side (1 of 3 voters")

    run(scenario)


def nothing_explains_a_wait(lab, monkeypatch):
    monkeypatch.setattr(claims, "EPOCH_MAX", 0)
    return "no cause is known"


def the_handler_loop_is_blocked(lab, monkeypatch):
    for engine in lab.live():
        monkeypatch.setattr(engine.world.runner, "after_handlers", lambda call: None)
        monkeypatch.setattr(engine.world.runner, "post", lambda call: None)
    return "the handler loop is blocked here"


def a_clock_is_ahead(lab, monkeypatch):
    lab.skew("b", 3600)
    return "ahead of the local clock"


@pytest.mark.parametrize("has_spare_voter", [True, False])
@pytest.mark.parametrize("trouble", [nothing_explains_a_wait, the_handler_loop_is_blocked, a_clock_is_ahead])
def test_a_restart_is_advised_only_if_the_majority_survives_it(monkeypatch, trouble, has_spare_voter):
    async def scenario():
        lab = await formed()
        if not has_spare_voter:
            lab.kill("c")
        fact = trouble(lab, monkeypatch)
        await lab.lapse(LATE_S)
        for number in range(9):
            lab.submit("b", "unguarded", None, str(number))
        await lab.lapse(LATE_S)
        reasons = [reporting.explain(lab.engine("a"), f"unguarded/{number}")["waits"] for number in range(9)]
        lines = [*status_lines(status(lab)), *filter(None, reasons)]
        advice = next(line for line in lines if fact in line)
        assert ("restart" in advice) is has_spare_voter
        assert ("running until another voter is up" in advice) is not has_spare_voter

    run(scenario)


@pytest.mark.parametrize(("names", "dead", "is_advised"), [("a", "", True), ("abc", "", True), ("abc", "c", False)])
def test_the_same_holds_for_a_handler_that_never_returns(names, dead, is_advised):
    async def scenario():
        lab = await formed(names)
        for name in dead:
            lab.kill(name)
        await lab.lapse(2)
        lab.engine("a").membership.condition = Condition.LOOP_STUCK
        advice = next(text for text in status(lab)["degraded"] if "never returns" in text)
        assert ("restart" in advice) is is_advised

    run(scenario)
