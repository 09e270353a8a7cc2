"""The fault "repair" of `explore`: it catches a second payment after an operator's retry, and passes right programs."""

import asyncio

import pytest
from tests.agents import new_agent

from actonce import ConfigError, FileSink, NonRetryable, WaitTimeout
from actonce.testing import explore

EARLIER_FAULTS = ["crash", "cut", "offline", "fail", "slow", "rerun"]
bank = []


async def pay(euros, seconds=0):
    await asyncio.sleep(seconds)
    bank.append(euros)
    return euros


def shop(**modes):
    agent = new_agent("shop", **modes)
    agent.sink("room", FileSink("room.jsonl"))
    return agent


def explore_with_bank(agent, drive, **options):
    def scenario(bot):
        bank.clear()
        drive(bot)

    return explore(agent, scenario, **options)


def fallback(agent, via="effect", **options):
    """It pays by transfer while the card service is down. A retry asks that service again, and finds it up."""
    is_down = []

    async def check_card():
        if is_down:
            raise LookupError("the card service is down")

    async def transfer(euros):
        is_down.clear()
        await pay(euros)

    @agent.task("job", **options)
    async def job(ctx, _):
        try:
            await ctx.step("check", check_card)
        except LookupError:
            await getattr(ctx, via)("transfer", transfer, 40)
        else:
            await getattr(ctx, via)("card", pay, 40)

    def scenario(bot):
        is_down[:] = [True]
        task = bot.submit("job")
        assert bank == [40]
        task.result()

    return scenario


def test_a_second_payment_after_a_repair_is_caught():
    agent = shop(guard="available")
    scenario = fallback(agent, "step", on_changed="adapt")  # a payment must not be a step
    explore_with_bank(agent, scenario, only="crash before return job")
    story = r'(?s)"repair after step transfer".*: failed.*operator +retries.*calls step card.*\[40, 40\]'
    with pytest.raises(AssertionError, match=story):
        explore_with_bank(agent, scenario, faults=["repair"])


@pytest.mark.parametrize("options", [{}, {"on_changed": "hold"}])
def test_a_task_that_stops_after_its_retry_needs_an_operator(options):
    agent = shop()
    found = explore_with_bank(agent, fallback(agent, **options), faults=["repair"])
    assert found.needed_operator == found.trials == ["repair after effect transfer"]
    assert bank == [40]


def test_the_earlier_faults_can_be_chosen_without_it():
    agent = shop()

    @agent.task("job")
    async def job(ctx, _):
        await ctx.post("room", "Hello")

    def scenario(bot):
        bot.submit("job")

    earlier = explore(agent, scenario, faults=EARLIER_FAULTS).trials
    assert explore(agent, scenario).trials == [*earlier, "repair after post room", "disk before post room"]


def test_a_handler_without_an_operation_has_nothing_to_repair():
    agent = shop()

    @agent.task("job")
    async def job(ctx, _):
        pass

    with pytest.raises(ConfigError, match="choose other faults"):
        explore(agent, lambda bot: bot.submit("job"), faults=["repair"])
    with pytest.raises(ConfigError, match="comes after an operation"):
        explore(agent, lambda bot: bot.submit("job"), only="repair before return job")


# Right programs. Each function declares one, and returns its scenario and the points of its repairs.


def apology_and_undo(agent):
    @agent.task("job")
    async def job(ctx, _):
        try:
            await ctx.effect("pay", pay, 40)
            await ctx.post("room", "Paid")
        except Exception:
            await ctx.post("room", "Sorry")
            raise
        finally:
            await ctx.post("room", "Bye")

    @agent.on_failure("job")
    async def undo(ctx, failure):
        await ctx.effect("refund", pay, -40)

    def scenario(bot):
        bot.submit("job").result()
        assert (bank, bot.posts(), len(bot.tasks())) == ([40], ["Paid", "Bye"], 1)

    return scenario, ["effect pay", "post room", "post room#2"]


def own_failure(agent):
    @agent.task("job")
    async def job(ctx, _):
        await ctx.effect("pay", pay, 40)
        raise NonRetryable("sold out")

    @agent.on_failure("job")
    async def undo(ctx, failure):
        await ctx.effect("refund", pay, -40)

    def scenario(bot):
        assert (bot.submit("job").state, bank) == ("failed", [40, -40])

    return scenario, ["effect pay", "effect refund"]


def parent_and_follower(agent):
    @agent.task("part")
    async def part(ctx, euros):
        return await ctx.effect("pay", pay, euros, 1)

    @agent.task("job")
    async def job(ctx, _):
        return await ctx.gather(await ctx.spawn("part", 1))

    def scenario(bot):
        first = bot.submit("job", run=False)
        second = bot.submit("part", 2, after=[first])
        assert (first.result(), second.result(), bank) == ([1], 2, [1, 2])

    return scenario, ["spawn part", "effect pay", "effect pay#2"]


def queued_turns(agent):
    @agent.task("chat", conversation=lambda text: "ada")
    async def chat(ctx, text):
        assert not await ctx.failures()
        ctx.emit(text)
        await ctx.post("room", text)

    def scenario(bot):
        bot.submit("chat", "tea", run=False)
        assert bot.submit("chat", "jam").events() == ["jam"]
        assert bot.posts() == ["tea", "jam"]

    return scenario, ["step ctx.failures#2", "post room#2"]


def expired_approval(agent):
    @agent.task("job")
    async def job(ctx, _):
        try:
            await ctx.wait_for("approval", timeout="1h")
        except WaitTimeout:
            await ctx.post("room", "Expired")

    def scenario(bot):
        bot.submit("job").result(within="61m")
        assert bot.posts() == ["Expired"]

    return scenario, ["post room"]


def child_that_ends_with_its_parent(agent):
    @agent.task("part")
    async def part(ctx, _):
        await ctx.post("room", "Go on?")
        await ctx.wait_for("approval")

    @agent.task("job")
    async def job(ctx, _):
        await ctx.gather(await ctx.spawn("part", None, cancel_with_parent=True))

    def scenario(bot):
        bot.submit("job").cancel()
        assert [task.state for task in bot.tasks()] == ["cancelled", "cancelled"]

    return scenario, ["spawn part"]


def parallel_payments(agent):
    @agent.task("job")
    async def job(ctx, _):
        return await asyncio.gather(ctx.effect("fast", pay, 1, 1), ctx.effect("slow", pay, 2, 4))

    def scenario(bot):
        assert bot.submit("job").result() == bank == [1, 2]

    return scenario, ["effect fast", "effect slow"]


PROGRAMS = [
    apology_and_undo,
    own_failure,
    parent_and_follower,
    queued_turns,
    expired_approval,
    child_that_ends_with_its_parent,
    parallel_payments,
]


@pytest.mark.parametrize("guard", ["majority", "available"])
@pytest.mark.parametrize("program", PROGRAMS)
def test_a_right_program_passes_its_repairs(program, guard):
    agent = shop(guard=guard)
    scenario, points = program(agent)
    found = explore_with_bank(agent, scenario, faults=["repair"], timeout=10)
    assert found.trials == [f"repair after {point}" for point in points]
    assert not found.needed_operator
