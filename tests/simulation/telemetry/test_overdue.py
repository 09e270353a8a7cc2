"""Whatever keeps a due task from starting for 10 s is named by `status` and by a metric."""

import re
from collections import Counter
from dataclasses import replace

import anyio
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.waits.waiting import ARCHIVING

from actonce.cli.show import status_lines
from actonce.core.placement import Traits
from actonce.core.settings import LAN
from actonce.engine.census import OVERDUE_S
from actonce.facade.queries import Queries
from actonce.facade.status import overdue, reporting, wait_reasons
from actonce.facade.status.steps import finish
from actonce.facade.status.wait_reasons import Cause
from actonce.server.http.metrics import metrics
from actonce.tasks.claiming import claims, dormancy
from actonce.tasks.control_state import Target
from actonce.tasks.poison.deaths import DEATHS_MAX, Poison
from actonce.tasks.poison.trials import Trials

LATE_S = OVERDUE_S + 1
ONE_SLOT = replace(LAN, slots=1)


async def work(ctx, payload):
    await anyio.sleep(100.0)


def shop():
    agent = new_agent("kevin", guard="available")
    agent.task("work")(work)
    agent.task("single", concurrency=1)(work)
    agent.task("decide", guard="majority")(work)

    @agent.task("chat")
    async def chat(ctx, payload):
        await ctx.wait_for("approval")

    @agent.task("flaky", retries=1)
    async def flaky(ctx, payload):
        raise ConnectionError

    return agent


def named(lab, name="a"):
    """The count of each cause, on which the status and the metric must agree."""
    engine = lab.engine(name)
    found = Counter()
    for row in reporting.status(engine)["overdue"]:
        found[row["cause"]] += row["count"]
    samples = re.findall(r'^actonce_tasks_overdue\{cause="(\w+)"\} (\d+)$', finish(metrics(Queries(engine))), re.M)
    assert [cause for cause, _ in samples] == list(Cause)
    assert {cause: int(count) for cause, count in samples if count != "0"} == found
    return found


def case(names="a", settings=LAN, agent=shop):
    """Make a test of a scenario that gets a formed mesh and `monkeypatch`."""

    def make(scenario):
        async def whole(monkeypatch):
            lab = Lab(agent() if agent is shop else agent, names, settings, roster=tuple(names))
            await lab.form()
            await scenario(lab, monkeypatch)

        def test(monkeypatch):
            run(whole, monkeypatch)

        return test

    return make


def put(lab, kind, count=1, name="a", **terms):
    for number in range(count):
        lab.submit(name, kind, None, f"{number}", **terms)


def pause(lab, **target):
    lab.engine("a").control.issue(Target(**target), "pause", "", lambda ordered: None)


@case(settings=ONE_SLOT)
async def test_a_task_is_named_from_ten_seconds_on_until_it_starts(lab, monkeypatch):
    put(lab, "work", 2)
    await lab.lapse(OVERDUE_S - 0.5)
    assert named(lab) == {}
    await lab.lapse(1.5)
    status = reporting.status(lab.engine("a"))
    line = "waiting to start (slots): 1 of kind work, such as work/1 for 11 s: all 1 worker slots are taken here"
    assert any(one.startswith(line) for one in status_lines(status))
    lab.cancel("a", "work/0")
    await lab.lapse(1)
    assert named(lab) == {}


@case("ab", ONE_SLOT)
async def test_every_replica_names_full_slots(lab, monkeypatch):
    put(lab, "work", 2)
    await lab.sure(lambda: all(engine.executor.running for engine in lab.live()))
    await lab.lapse(1)
    put(lab, "work", 10)
    await lab.lapse(LATE_S)
    assert named(lab, "a") == named(lab, "b") == {"slots": 8}


@case("ab", ONE_SLOT)
async def test_only_its_claimant_knows_that_a_claimed_task_has_no_slot(lab, monkeypatch):
    put(lab, "work", 10)
    await lab.lapse(LATE_S)
    assert sum(state.standing is not None for state in lab.engine("a").ledger.state.tasks.values()) == 3
    assert (named(lab, "a"), named(lab, "b")) == ({"slots": 7}, {"slots": 8})


@case()
async def test_what_runs_sleeps_or_is_delayed_is_not_overdue(lab, monkeypatch):
    put(lab, "work")
    put(lab, "chat")
    put(lab, "single", delay="1h")
    await lab.lapse(2 * LATE_S)
    assert named(lab) == {}


@case("ab")
async def test_a_turn_behind_an_approval_is_named_and_is_no_warning(lab, monkeypatch):
    put(lab, "chat", 3, conversation="ada")
    await lab.lapse(LATE_S)
    status = reporting.status(lab.engine("b"))
    assert named(lab, "b") == {"earlier_turn": 2}
    assert status["overdue"][0]["reason"].endswith("conversation chat/ada, which waits for signal 'approval'")
    assert (status["degraded"], Queries(lab.engine("b")).is_ready()) == ([], True)


@case("ab")
async def test_a_concurrency_limit(lab, monkeypatch):
    put(lab, "single", 3)
    await lab.lapse(LATE_S)
    assert named(lab, "a") == named(lab, "b") == {"concurrency": 2}


@case()
async def test_a_limit_whose_owner_gives_no_place(lab, monkeypatch):
    monkeypatch.setattr(lab.engine("a").claims.groups, "pump", lambda owns: None)
    put(lab, "single")
    await lab.lapse(LATE_S)
    assert named(lab) == {"concurrency": 1}


@case()
async def test_tasks_that_come_after_each_other(lab, monkeypatch):
    lab.submit("a", "work", None, "0", after=["work/1"])
    lab.submit("a", "work", None, "1", after=["work/0"])
    put(lab, "single", after=["work/never"])
    await lab.lapse(LATE_S)
    reasons = {row["kind"]: row["reason"] for row in reporting.status(lab.engine("a"))["overdue"]}
    assert named(lab) == {"dependency": 3}
    assert "deadlock: work/0 comes after work/1, which comes after work/0." in reasons["work"]
    assert "work/never, which is not known here" in reasons["single"]


@case()
async def test_a_pause_and_a_retry_that_it_holds(lab, monkeypatch):
    put(lab, "flaky")
    await lab.sure(lambda: lab.engine("a").ledger.task("flaky/0").tries is not None)
    pause(lab)
    put(lab, "work")
    await lab.lapse(2 * LATE_S)
    assert named(lab) == {"paused": 2}


@case()
async def test_standby(lab, monkeypatch):
    pause(lab, replica="a")
    put(lab, "work")
    await lab.lapse(LATE_S)
    assert named(lab) == {"standby": 1}


def with_extra_on_b(world, feed):
    agent = shop()
    if world.name == "b":
        agent.task("extra")(work)
    return agent


@case("ab", agent=with_extra_on_b)
async def test_no_handler_counts_from_the_death_of_the_claimant(lab, monkeypatch):
    put(lab, "extra", name="b")
    await lab.lapse(2 * LATE_S)
    lab.kill("b")
    await lab.lapse(OVERDUE_S / 2)
    assert named(lab) == {}
    await lab.lapse(LATE_S)
    assert named(lab) == {"no_handler": 1}


@case("abc", ONE_SLOT)
async def test_a_guard_is_blamed_only_if_it_is_the_cause(lab, monkeypatch):
    await lab.sure(lambda: len(lab.engine("a").electorate.version.voters) == 3)
    put(lab, "work", 3)
    await lab.lapse(2)
    put(lab, "decide")
    await lab.lapse(LATE_S)
    assert named(lab) == {"slots": 1}
    lab.isolate("a")
    await lab.lapse(5)
    assert named(lab)["guard"] == 1


@case("ab")
async def test_a_replica_that_may_not_act(lab, monkeypatch):
    pause(lab)
    put(lab, "work")
    await lab.lapse(1)
    monkeypatch.setattr(lab.engine("a").membership, "act_until", lambda: 0.0)
    lab.engine("a").claims.enabled = False
    lab.engine("b").control.issue(Target(), "run", "", lambda ordered: None)
    put(lab, "work", 8, name="b")
    await lab.lapse(LATE_S)
    assert named(lab).keys() == {"cannot_act"}
    assert named(lab, "b").total() == named(lab).total()


@case("ab", replace(LAN, start_alone_after_s=1000.0))
async def test_a_replica_that_has_not_caught_up(lab, monkeypatch):
    put(lab, "work", 6)
    await lab.lapse(LATE_S)
    assert all(engine.executor.running for engine in lab.live())
    lab.kill("b")
    lab.restart("a")
    await lab.lapse(OVERDUE_S / 2)
    assert named(lab) == {}
    await lab.lapse(OVERDUE_S)
    assert named(lab) == {"cannot_act": 6}


def test_a_preferred_replica_that_may_return():
    async def scenario():
        agent = shop()
        agent.task("near", placement="region=eu", stand_in_after="1m")(work)
        lab = Lab(agent, "ab")
        lab.nodes["b"].traits = Traits(region="eu")
        await lab.form()
        lab.kill("b")
        await lab.lapse(5)
        put(lab, "near")
        await lab.lapse(LATE_S)
        assert named(lab) == {"takeover": 1}

    run(scenario)


@case("ab", replace(LAN, grace_s=60.0))
async def test_a_silent_claimant(lab, monkeypatch):
    put(lab, "work")
    await lab.lapse(LATE_S)
    holder, other = "ab" if lab.engine("a").executor.running else "ba"
    lab.isolate(holder)
    await lab.lapse(OVERDUE_S / 2)
    assert named(lab, other) == {}
    await lab.lapse(OVERDUE_S)
    assert named(lab, other) == {"takeover": 1}


@case("ab")
async def test_a_suspect_of_a_crash_is_named_by_its_owner(lab, monkeypatch):
    monkeypatch.setattr(Poison, "deaths", lambda self, state: DEATHS_MAX)
    monkeypatch.setattr(Poison, "needs_trial", lambda self, state: True)
    monkeypatch.setattr(Trials, "release", lambda self: None)
    put(lab, "work")
    await lab.lapse(LATE_S)
    assert named(lab, "a") + named(lab, "b") == {"crash_suspect": 1, "other_replica": 1}


@case()
async def test_throttling(lab, monkeypatch):
    lab.engine("a").executor.waits.throttled.add("work")
    put(lab, "work")
    await lab.lapse(LATE_S)
    assert named(lab) == {"throttled": 1}


@case()
async def test_a_blocked_handler_loop(lab, monkeypatch):
    monkeypatch.setattr(lab.world().runner, "after_handlers", lambda call: None)
    monkeypatch.setattr(lab.world().runner, "post", lambda call: None)
    await lab.sure(lambda: lab.engine("a").executor.is_blocked)
    put(lab, "work")
    await lab.lapse(LATE_S)
    assert named(lab) == {"loop_blocked": 1}


@case()
async def test_a_claim_that_is_not_replicated(lab, monkeypatch):
    monkeypatch.setattr(lab.engine("a").barrier, "pump", lambda: None)
    put(lab, "chat", conversation="ada")
    await lab.lapse(LATE_S)
    assert named(lab) == {"replication": 1}


@case("ab", ONE_SLOT)
async def test_a_task_that_is_handed_to_and_fro(lab, monkeypatch):
    put(lab, "work")
    await lab.lapse(1)
    idle = "b" if lab.engine("a").executor.running else "a"
    monkeypatch.setattr(lab.engine(idle).claims, "_may_start", lambda task: False)
    monkeypatch.setattr(lab.engine(idle).claims, "_claim", lambda task, kind: None)
    put(lab, "work", 5)
    await lab.lapse(LATE_S)
    assert await lab.until(lambda: "delegated" in named(lab, idle), 1.0)


@case()
async def test_an_entry_that_cannot_be_read_is_not_hidden_by_a_backlog(lab, monkeypatch):
    pause(lab)
    put(lab, "work", 3 * overdue.SAMPLES)
    monkeypatch.setattr(lab.engine("a").ledger.unreadable, "blocked", {"work/50"})
    await lab.lapse(LATE_S)
    assert named(lab) == {"paused": 3 * overdue.SAMPLES - 1, "unreadable": 1}


@case()
async def test_a_damaged_row(lab, monkeypatch):
    monkeypatch.setattr(lab.engine("a").ledger.residency, "is_incomplete", lambda task: True)
    put(lab, "work")
    await lab.lapse(LATE_S)
    assert named(lab) == {"storage": 1}


@case(settings=replace(ARCHIVING, slots=1, open_tasks_max=12))
async def test_due_tasks_that_are_still_on_disk(lab, monkeypatch):
    monkeypatch.setattr(dormancy, "WINDOW", 2)
    put(lab, "work", 12, delay="10s")
    await lab.lapse(1.5)
    engine = lab.engine("a")
    engine.compactor._pass = engine.compactor._begin_pass("a", engine.ledger.document.count("a"), 0.0)
    await lab.sure(lambda: len(engine.ledger.dormant) == 12)
    await lab.lapse(10 + LATE_S)
    assert (named(lab).keys(), named(lab).total()) == ({"slots", "dormant"}, 11)
    pause(lab)
    await lab.lapse(1)
    assert named(lab) == {"paused": 11}


@case()
async def test_a_cause_that_nothing_explains(lab, monkeypatch):
    monkeypatch.setattr(claims, "EPOCH_MAX", 0)
    put(lab, "work")
    await lab.lapse(LATE_S)
    assert named(lab) == {"unknown": 1}


@case(settings=ONE_SLOT)
async def test_a_backlog_is_counted_whole_from_a_sample(lab, monkeypatch):
    put(lab, "work", 500)
    await lab.lapse(LATE_S)
    assert named(lab) == {"slots": 499}
    examined = []
    of_overdue = wait_reasons.of_overdue
    monkeypatch.setattr(wait_reasons, "of_overdue", lambda *args: examined.append(args) or of_overdue(*args))
    reporting.status(lab.engine("a"))
    assert len(examined) <= overdue.SAMPLES
