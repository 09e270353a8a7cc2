"""`explore`: its faults, its operator, its reports and its errors."""

import asyncio
import itertools
import re
import time

import pytest
from tests.agents import new_agent

from actonce import CallableSink, ConfigError, Effect, FileSink, NonRetryable, Step, TaskFailed
from actonce.sim.function_calls import FunctionCalls
from actonce.testing import exploration, explore


class Shop:
    """A task of five operations, a bank without a lookup, and a scenario that approves the order."""

    def __init__(self, **modes):
        self.bank = []
        self.agent = agent = new_agent("shop", **modes)
        agent.sink("room", FileSink("room.jsonl"))

        async def get_price():
            return 40

        @agent.task("order")
        async def order(ctx, _):
            euros = await ctx.step("price", get_price)
            await ctx.post("room", "Pay?")
            await ctx.wait_for("approval")
            await ctx.post("room", await ctx.effect("charge", charge, euros))
            ctx.memory.counter("orders").add(1)
            return "shipped"

        async def charge(euros):
            self.bank.append(euros)
            return f"payment-{len(self.bank)}"

    def approve(self, bot):
        self.bank.clear()
        order = bot.submit("order", key=7)
        order.signal("approval", True)
        assert order.result() == "shipped"
        assert self.bank == [40]
        assert bot.posts() == ["Pay?", "payment-1"]
        assert bot.memory("orders") == 1

    def explore(self, **options):
        return explore(self.agent, self.approve, **options)

    def story(self, trial):
        """Return the events of a passing trial, with "holder" for the replica that meets the fault."""

        def scenario(bot):
            self.approve(bot)
            raise RuntimeError("the end")

        with pytest.raises(AssertionError, match="RuntimeError: the end") as failed:
            explore(self.agent, scenario, only=trial)
        events = re.findall(r"(?m)^ +[\d.]+ s  (\w+) +(?:order/7: )?(.*)", str(failed.value))
        (holder,) = (who for who, what in events if what == f"FAULT: {trial}")
        names = {holder: "holder", "operator": "operator"}
        return [f"{names.get(who, 'other')} {what}" for who, what in events]


def one_task(handler, **options):
    agent = new_agent("shop")
    agent.task("job", **options)(handler)
    return agent


async def idle(ctx, _):
    pass


@pytest.mark.promise("`explore` tries every fault")
@pytest.mark.slow
def test_a_guarded_order_passes_every_trial(capsys):
    found = Shop().explore()
    assert len(set(found.trials)) == 3 * 16 + 7 + 3 + 6 + 4 + 1
    assert found.takeovers >= 48
    assert "crash during effect charge" in found.needed_operator
    assert all(trial.endswith("effect charge") for trial in found.needed_operator)
    summary = f"explore: 69 trials passed, with {found.takeovers} takeovers; 11 needed"
    assert capsys.readouterr().out.startswith(summary)


STORIES = {
    "crash during step price": ["holder calls step price", "other takes over", "other calls step", "holder restarts"],
    "crash before effect charge": ['operator answers "resend"', "other effect charge happens"],
    "crash during effect charge": ["holder effect charge happens", 'operator answers "posted"', "other done"],
    "cut after wait_for approval": ["other takes over", "other effect", "holder is connected again", "other done"],
    "offline before step price": ["holder step price cannot connect", "other calls step price"],
    "offline during effect charge": ["operator", "holder is connected again", "holder effect charge loses its answer"],
    "fail before step price": ["holder raises ConnectionRefusedError", "holder is replayed"],
    "fail before effect charge": ["holder effect charge cannot connect", "operator", "holder effect charge happens"],
    "slow before effect charge": ["holder effect charge times out", "holder effect charge happens", "operator"],
    "fail during effect charge": ["holder effect charge loses its answer", 'operator answers "posted"', "holder done"],
    "rerun before return order": ["holder FAULT", "other takes over", "other done"],
}


@pytest.mark.parametrize("trial", STORIES)
def test_each_fault_does_what_it_says(trial):
    story = Shop().story(trial)
    later = iter(story)
    assert all(any(event.startswith(expected) for event in later) for expected in STORIES[trial]), story


@pytest.mark.slow
def test_an_unguarded_payment_fails_in_a_cut_and_the_last_line_repeats_that():
    shop = Shop(guard="available")
    with pytest.raises(AssertionError) as first:
        shop.explore(faults=["cut"], seed=3)
    report = str(first.value)
    assert len(set(re.findall(r"(\w) +order/7: effect charge happens", report))) == 2
    assert "assert self.bank == [40]" in report
    assert "assert [40, 40] == [40]" in report
    with pytest.raises(AssertionError) as again:
        eval(report.splitlines()[-1].partition(": ")[2].replace("explore(..., ", "shop.explore("))
    assert str(again.value) == report


def test_an_operator_who_always_resends_is_caught(bug_patch):
    bug_patch.setattr(FunctionCalls, "true_answer", lambda *_: ("resend", None))
    with pytest.raises(AssertionError, match=r"\[40, 40\]"):
        Shop().explore(only="crash during effect charge")


def test_a_call_that_is_under_way_in_a_crash_still_arrives():
    bank = []

    async def pay(seconds):
        await asyncio.sleep(seconds)
        bank.append(seconds)
        return seconds

    async def job(ctx, _):
        return await asyncio.gather(ctx.effect("fast", pay, 1), ctx.effect("slow", pay, 4))

    def scenario(bot):
        assert bot.submit("job").result() == bank == [1, 4]

    assert explore(one_task(job), scenario, only="crash during effect fast").needed_operator


def test_a_refusal_that_a_crash_has_lost_is_not_taken_for_a_payment():
    async def pay():
        raise LookupError("no such card")

    async def job(ctx, _):
        await ctx.effect(Effect("pay", refusals=(LookupError,)), pay)

    def scenario(bot):
        with pytest.raises(TaskFailed, match="no such card"):
            bot.submit("job").result()

    explore(one_task(job, retries=0), scenario, only="crash during effect pay")


def test_a_doubt_that_the_scenario_makes_is_left_to_it():
    shop = Shop()

    def scenario(bot):
        bot.lose_answer("effect charge")
        order = bot.submit("order")
        order.signal("approval", True)
        order.resolve("posted", result="by hand")
        assert bot.posts() == ["Pay?", "by hand"]

    assert not explore(shop.agent, scenario, only="crash after step price").needed_operator


@pytest.mark.parametrize("latencies", [(0, 0, 0), (0.1, 0.4, 0.7)])
def test_a_rerun_reverses_parallel_branches(latencies):
    async def job(ctx, _):
        async def branch(number):
            await ctx.step(f"look-{number}", asyncio.sleep, latencies[number])
            ended.append(number)

        ended = []
        await ctx.step("first", asyncio.sleep, 0)
        await asyncio.gather(*map(branch, range(3)))
        return ended

    results = []
    for kind in ("crash", "rerun"):
        explore(one_task(job), lambda bot: results.append(bot.submit("job").result()), only=f"{kind} before step first")
    assert results == [[0, 1, 2], [2, 1, 0]]


def test_a_cancelled_booking_is_undone():
    booked = set()

    async def book():
        booked.add("hotel")

    async def release():
        booked.discard("hotel")

    async def job(ctx, _):
        await ctx.effect("book", book)

    agent = one_task(job)

    @agent.on_failure("job")
    async def undo(ctx, failure):
        await ctx.effect("release", release)

    def scenario(bot):
        booked.clear()
        assert (bot.submit("job").state, booked) in [("done", {"hotel"}), ("cancelled", set())]

    explore(agent, scenario, faults=["cancel"])


def test_a_cancellation_comes_on_request():
    states = []
    explore(Shop().agent, lambda bot: states.append(bot.submit("order").state), only="cancel during step price")
    assert states == ["cancelled"]


def test_a_sample_follows_its_seed_and_shows_progress(monkeypatch):
    shown = []
    monkeypatch.setattr(exploration, "PROGRESS_S", 0)
    monkeypatch.setattr(exploration, "_show", shown.append)
    agent = one_task(idle)
    first, again, other = (explore(agent, lambda bot: bot.submit("job"), sample=1, seed=n).trials for n in (0, 0, 1))
    assert first == again != other
    assert shown[0] == f"exploring trial 1 of 1: {first[0]}"


def test_a_fake_that_is_not_reset_gets_a_clear_error():
    runs = []

    def scenario(bot):
        runs.append(bot.submit("job"))
        assert len(runs) == 1

    with pytest.raises(ConfigError, match=r"does not repeat itself: .* passed once and then failed\. Reset your fakes"):
        explore(one_task(idle), scenario)


def test_operations_that_vary_get_a_clear_error():
    numbers = itertools.count()

    async def job(ctx, number):
        await ctx.step(f"look-{number}", time.time)

    with pytest.raises(ConfigError, match="only one of two runs without a fault came to 'after step look-0'"):
        explore(one_task(job), lambda bot: bot.submit("job", next(numbers)))


async def async_scenario(bot):
    raise AssertionError


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"faults": ["flood"]}, "choose from crash, cut"),
        ({"faults": []}, "choose from crash, cut"),
        ({"replicas": 1}, "use 3, or 2 for a pair"),
        ({"only": "alone before post room"}, "pass replicas=2"),
        ({"sample": 0}, "above zero"),
        ({"only": "crash sometime"}, "is no crash point"),
        ({"only": "crash after step absent"}, "never came to its point"),
        ({"scenario": lambda bot: None}, "submit a task"),
        ({"scenario": async_scenario}, "plain function"),
    ],
)
def test_what_would_try_nothing_is_refused(options, message):
    with pytest.raises(ConfigError, match=message):
        explore(one_task(idle), **{"scenario": lambda bot: bot.submit("job"), **options})


def test_a_failure_of_pytest_itself_gets_the_story_too():
    def scenario(bot):
        bot.submit("job")
        pytest.fail("wrong")

    with pytest.raises(pytest.fail.Exception, match='only="crash before return job"'):
        explore(one_task(idle), scenario, only="crash before return job")


def test_a_long_story_is_cut_around_its_fault_and_shows_no_control_characters():
    async def job(ctx, _):
        for number in range(120):
            await ctx.post("room", number)
        raise ValueError("\x1b[2J")

    agent = one_task(job, retries=0)
    agent.sink("room", CallableSink(print))

    def scenario(bot):
        assert bot.submit("job").state == "done"

    with pytest.raises(AssertionError, match=r"(?s)FAULT: fail before post room#100.*\\x1b\[2J.*\(80 of 12\d events\)"):
        explore(agent, scenario, only="fail before post room#100")


def test_the_step_around_a_substep_may_have_another_key_in_each_trial():
    agent = new_agent("shop")
    call_ids = itertools.count()

    async def answer():
        return "Hello"

    @agent.task("chat")
    async def chat(ctx, _):
        return await ctx.step(Step("tool", key=next(call_ids)), ctx.substep, "model", answer)

    explored = explore(agent, lambda bot: bot.submit("chat").result(), faults=["fail"])
    assert explored.trials == ["fail before step tool"]


@pytest.mark.parametrize(
    ("error", "points"),
    [(NonRetryable, ["before raise job"]), (ValueError, ["before raise job", "before raise job#2"])],
)
def test_a_handler_that_raises_meets_faults_at_its_first_and_last_failure(error, points):
    async def job(ctx, _):
        raise error("order at least one")

    def scenario(bot):
        assert bot.submit("job").state == "failed"

    found = explore(one_task(job, retries=2), scenario, faults=["crash", "cut"])
    assert found.trials == [f"{kind} {point}" for kind in ("crash", "cut") for point in points]
    assert found.takeovers == len(found.trials)


def test_a_harness_can_crash_before_a_raise_but_does_not_list_that_point(run_agent):
    runs = []

    async def job(ctx, _):
        runs.append(ctx.attempt)
        raise NonRetryable("order at least one")

    bot = run_agent(one_task(job))
    bot.crash(at="before raise job")
    assert (bot.submit("job").state, runs, bot.points) == ("failed", [1, 1], [])


def test_equal_signals_count_once_each_through_every_fault():
    async def job(ctx, _):
        votes = [await ctx.wait_for("vote"), await ctx.wait_for("vote")]
        return votes, (await ctx.first(third=ctx.wait_for("vote"), none=ctx.sleep("1m")))[0]

    def scenario(bot):
        task = bot.submit("job")
        assert [task.signal("vote", "yes"), task.signal("vote", "yes")] == [True, True]
        assert task.result(within="1h") == [["yes", "yes"], "none"]

    assert explore(one_task(job), scenario, faults=["crash", "cut"]).trials


def test_a_signal_just_after_a_healed_cut_is_delivered_before_the_call_returns():
    agent = new_agent("shop")
    agent.sink("desk", FileSink("desk.jsonl"))

    @agent.task("order")
    async def order(ctx, _):
        ctx.set_attributes(stage="pricing")
        euros = await ctx.step("price", lambda: 150)
        ctx.set_attributes(stage="approval", euros=euros)
        await ctx.post("desk", f"Approve {euros} euros?")
        return await ctx.wait_for("approval", timeout="2d")

    def scenario(bot):
        task = bot.submit("order")
        task.signal("approval", True)
        assert task.result() is True

    explore(agent, scenario, faults=["cut"])
