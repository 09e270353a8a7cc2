"""What `explain` says of a task that does not go on, and of the replicas that had it."""

from collections.abc import Awaitable, Callable
from typing import Any

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.followers.flocks import Flock
from tests.simulation.followers.flocks import run as run_flock

from actonce.core.placement import Traits
from actonce.core.settings import LAN, Settings
from actonce.engine.context import Context
from actonce.facade.status import elections, wait_reasons
from actonce.facade.status.reporting import explain
from actonce.tasks.control_state import Target

BEFORE_GRACE_S = LAN.suspicion_s + LAN.grace_s / 2
AFTER_GRACE_S = LAN.grace_s


def made(settings: Settings = LAN) -> Lab:
    agent = new_agent("kevin", guard="available")

    async def work(ctx: Context, payload: Any) -> None:
        await anyio.sleep(20.0)

    agent.task("work")(work)
    agent.task("decide", guard="majority")(work)
    lab = Lab(agent, "abc", settings)
    lab.roster = ("a", "b", "c")
    return lab


def told(lab: Lab, task: str, name: str) -> dict[str, Any]:
    facts = explain(lab.engine(name), task)
    assert facts is not None
    return facts


async def running(lab: Lab, task: str) -> str:
    await lab.sure(lambda: any(task in engine.executor.running for engine in lab.live()))
    return next(engine.me.name for engine in lab.live() if task in engine.executor.running)


async def pass_s(lab: Lab, seconds: float) -> None:
    await lab.until(lambda: False, seconds)


def scenario(do: Callable[[Lab], Awaitable[None]], settings: Settings = LAN) -> None:
    async def whole() -> None:
        lab = made(settings)
        await lab.form()
        await lab.sure(lambda: all(len(engine.electorate.version.voters) == 3 for engine in lab.live()))  # type: ignore[union-attr]
        await do(lab)

    run(whole)


def test_a_silent_holder_and_the_takeover() -> None:
    async def do(lab: Lab) -> None:
        lab.put("work")
        holder = await running(lab, "work/k")
        other = "a" if holder != "a" else "b"
        lab.pause(holder)
        await pass_s(lab, BEFORE_GRACE_S)
        facts = told(lab, "work/k", other)
        assert facts["waits"].startswith(f"{holder} holds it and is silent. Another replica takes over once {holder} ")
        assert any(line.endswith("; silent, keeps its tasks for the grace period") for line in facts["views"])
        await pass_s(lab, AFTER_GRACE_S)
        facts = told(lab, "work/k", other)
        assert facts["waits"] is None
        assert len([line for line in facts["story"] if " claimed it: " in line]) == 2
        assert any(f"{holder} is silent: " in line for line in facts["notes"])
        assert any(f"{holder} stayed silent " in line for line in facts["notes"])

    scenario(do)


def test_a_minority_waits_and_does_not_say_that_it_runs() -> None:
    async def do(lab: Lab) -> None:
        lab.network.cut({"c"}, {"a", "b"})
        lab.put("decide", name="c")
        await pass_s(lab, 0.1)
        assert told(lab, "decide/k", "c")["state"] in ("open", "waiting")
        await pass_s(lab, 5.0)
        facts = told(lab, "decide/k", "c")
        assert facts["state"] in ("open", "waiting")
        assert facts["waits"].startswith("minority side (1 of 3 voters reachable)")

    scenario(do)


def test_an_owner_out_of_contact_says_whose_promise_it_lacks() -> None:
    async def do(lab: Lab) -> None:
        lab.network.cut({"c"}, {"a", "b"})
        await pass_s(lab, LAN.contact_window_s + 0.01)
        for index in range(20):
            lab.put("work", key=f"k{index}", name="c")
        stories = [told(lab, f"work/k{index}", "c") for index in range(20)]
        owned = [facts["waits"] for facts in stories if facts["owner_now"] == "c"]
        assert owned
        assert all(why.startswith("this replica owns it but may not act: a has not answered for 1.") for why in owned)
        others = {facts["waits"] for facts in stories if facts["owner_now"] == "a"}
        assert others == {"a owns it. Only the owner starts it. Run `actonce explain` there for the reason."}

    scenario(do)


def test_a_replica_that_has_not_caught_up_claims_to_own_nothing() -> None:
    async def do(lab: Lab) -> None:
        lab.put("work", name="c")
        await running(lab, "work/k")
        await pass_s(lab, 0.05)
        lab.network.cut({"c"}, {"a", "b"})
        restarted = lab.restart("c")
        reason = wait_reasons.of_overdue(restarted, lab.state("work/k", "c"))
        assert reason.text.startswith("this replica may not act: ")
        assert "it has not caught up since its start" in reason.text

    scenario(do)


@pytest.mark.parametrize("kind", ["work", "decide"])
def test_what_is_held_by_order_waits_for_nothing_else(kind: str) -> None:
    async def do(lab: Lab) -> None:
        lab.engine("a").control.issue(Target(kind=kind), "stop", "", lambda ordered: None)
        await lab.sure(lambda: all(engine.controls.all for engine in lab.live()))
        lab.put(kind)
        await pass_s(lab, 1.0)
        for name in "abc":
            facts = told(lab, f"{kind}/k", name)
            assert facts["held"].startswith(f"does not start: kind {kind} is stopped by a")
            assert facts["waits"] is None

    scenario(do)


def test_what_is_over_waits_for_nothing() -> None:
    async def do(lab: Lab) -> None:
        lab.put("work")
        await running(lab, "work/k")
        assert told(lab, "work/k", "a")["waits"] is None
        await lab.sure(lambda: all(lab.state("work/k", name).done is not None for name in "abc"))
        facts = told(lab, "work/k", "a")
        assert (facts["waits"], facts["views"]) == (None, [])

    scenario(do)


def test_a_task_that_is_left_to_a_region_that_may_come_back() -> None:
    async def whole() -> None:
        agent = new_agent("kevin")

        @agent.task("near", placement="region=eu", stand_in_after="1m")
        async def near(ctx: Context, payload: Any) -> None: ...

        lab = Lab(agent, "abc")
        lab.nodes["c"].traits = Traits(region="eu")
        await lab.form()
        lab.kill("c")
        await pass_s(lab, 5.0)
        lab.put("near")
        await pass_s(lab, 5.0)
        owner = told(lab, "near/k", "a")["owner_now"]
        assert told(lab, "near/k", owner)["waits"].startswith("its preferred replica is gone and has 5")

    run(whole)


def test_a_follower_does_not_tell_what_it_cannot_know() -> None:
    async def scenario() -> None:
        flock = Flock(4, 1)
        flock.roster = flock.members
        await flock.form()
        engine, member = flock.engine("f000"), flock.engine("a")
        assert await flock.until(lambda: len(elections.roster_facts(engine)["voters"]) == 3, 30.0)
        assert elections.minority(engine) == []
        assert elections.roster_facts(engine)["in_reach"] is None
        assert elections.roster_facts(member)["in_reach"] == 3
        flock.submit("a", "reply", "later", "k", delay="1h")
        assert await flock.until(lambda: "reply/k" in engine.ledger.state.tasks, 5.0)
        story = explain(engine, "reply/k")
        assert story is not None
        assert (story["rank"], story["views"]) == ([], [])

    run_flock(scenario)
