"""`ctx.first`: the wait that was ready first wins in every run, and the others consume nothing."""

import asyncio
from collections import Counter
from dataclasses import dataclass
from datetime import timedelta

import pytest
from tests.agents import new_agent

from actonce import CallableSink, ConfigError, NonRetryable, PayloadInvalid, TaskFailed, WaitTimeout
from actonce.testing import Harness, explore

runs = Counter()


@dataclass
class Count:
    number: int


def shop(handler, **options):
    agent = new_agent("shop")
    agent.sink("room", CallableSink(print))
    agent.task("order", **options)(handler)

    @agent.task("payment")
    async def payment(ctx, _):
        amount = await ctx.wait_for("money")
        if amount < 0:
            raise NonRetryable("bounced")
        return amount

    return agent


async def order(ctx, _):
    runs[ctx.task] += 1
    payment = await ctx.spawn("payment", None)
    await ctx.wait_for("begin")
    name, value = await ctx.first(waived=ctx.wait_for("waiver"), paid=ctx.gather(payment), late=ctx.sleep("3h"))
    await ctx.post("room", [name, value])
    await ctx.sleep("1d")
    _, unread = await ctx.first(unread=ctx.wait_for("waiver"), none=ctx.sleep("1m"))
    return [name, value, unread]


def play(bot, events):
    task = bot.submit("order", key=1)
    [payment] = bot.tasks("payment")
    for event in events.split():
        bot.skip("1h")
        if event == "money":
            payment.signal("money", 40)
        elif event != "nothing":
            task.signal(event, "by Ann")
    result = task.result(within="2d")
    assert bot.posts() == [result[:2]]
    assert payment.result() == 40
    return result


@pytest.mark.parametrize(
    ("events", "result"),
    [
        ("begin money waiver", ["paid", [40], "by Ann"]),
        ("begin waiver money", ["waived", "by Ann", None]),
        ("money waiver begin", ["paid", [40], "by Ann"]),
        ("waiver money begin", ["waived", "by Ann", None]),
        ("begin nothing nothing nothing waiver money", ["late", None, "by Ann"]),
    ],
)
def test_the_first_wins_in_every_replay_and_a_losing_signal_stays_unread(events, result):
    with Harness(shop(order)) as bot:
        assert play(bot, events) == result


@pytest.mark.slow
def test_the_winner_is_the_same_whichever_fault_strikes():
    def scenario(bot):
        assert play(bot, "begin money waiver") == ["paid", [40], "by Ann"]

    explore(shop(order), scenario, faults=["crash", "cut"], sample=8)


def test_a_crash_can_strike_at_each_moment_of_the_wait():
    for moment in ("before", "during", "after"):
        with Harness(shop(order)) as bot:
            bot.crash(at=f"{moment} first")
            assert play(bot, "begin money waiver") == ["paid", [40], "by Ann"]


@pytest.mark.slow
def test_a_handler_that_gathers_many_children_is_unloaded_and_woken_rarely():
    async def batch(ctx, _):
        runs[ctx.task] += 1
        payments = [await ctx.spawn("payment", None) for _ in range(80)]
        _, amounts = await ctx.first(paid=ctx.gather(*payments), stop=ctx.wait_for("stop"))
        return sum(amounts)

    with Harness(shop(batch)) as bot:
        task = bot.submit("order", key="batch")
        *others, last = bot.tasks("payment")
        bot.skip("1h")
        last.signal("money", 1)
        bot.skip("1h")
        bot.crash()
        for payment in others:
            payment.signal("money", 1)
        assert task.result() == 80
    assert runs.pop(task.id) == 3


@pytest.mark.parametrize(("sent_after", "winner"), [("30m", "bid"), ("90m", "closed")])
def test_a_deadline_that_has_passed_beats_a_later_signal(sent_after, winner):
    async def auction(ctx, _):
        deadline = await ctx.now() + timedelta(hours=1)
        await ctx.sleep("2h")
        name, _ = await ctx.first(bid=ctx.wait_for("bid"), closed=ctx.sleep(deadline))
        return name

    with Harness(shop(auction)) as bot:
        task = bot.submit("order")
        bot.skip(sent_after)
        task.signal("bid")
        assert task.result(within="2h") == winner


def test_the_winner_raises_its_own_error():
    async def fussy(ctx, _):
        with pytest.raises(WaitTimeout, match="no signal 'waiver' came within 60 s"):
            await ctx.first(waived=ctx.wait_for("waiver", timeout="1m"), late=ctx.sleep("1h"))
        payment = await ctx.spawn("payment", None)
        with pytest.raises(WaitTimeout, match="did not all end in time"):
            await ctx.first(paid=ctx.gather(payment, timeout="1m"), late=ctx.sleep("1h"))
        with pytest.raises(PayloadInvalid):
            await ctx.first(count=ctx.wait_for("count", returns=Count), late=ctx.sleep("1h"))
        await ctx.signal(payment, "money", -1)
        with pytest.raises(TaskFailed, match="bounced"):
            await ctx.first(paid=ctx.gather(payment), late=ctx.sleep("1h"))
        _, [error] = await ctx.first(paid=ctx.gather(payment, return_exceptions=True))
        await ctx.sleep("1h")
        return [type(error).__name__, await ctx.first(none=ctx.gather(), late=ctx.sleep("1h"))]

    with Harness(shop(fussy)) as bot:
        task = bot.submit("order")
        task.signal("count", "many")
        assert task.result(within="1d") == ["TaskFailed", ["none", []]]


def test_waits_that_cannot_race_are_refused_and_leave_no_coroutine_behind(recwarn):
    async def wrong(ctx, _):
        used = ctx.sleep(1)
        await used
        for waits, words in [
            (dict, "needs waits"),
            (lambda: {"late": ctx.sleep(1), "work": asyncio.sleep(1)}, "needs a direct call"),
            (lambda: {"late": used}, "has been used"),
            (lambda: {"one": ctx.wait_for("x"), "two": ctx.wait_for("x")}, "two waits for the same"),
            (lambda: {"one": ctx.wait_for("approval"), "two": ctx.wait_for("approval:2")}, "two approvals"),
            (lambda: {"late": ctx.sleep("soon")}, "soon"),
            (lambda: {f"n{number}": ctx.sleep(1) for number in range(33)}, "the limit is 32 waits"),
        ]:
            with pytest.raises(ConfigError, match=words):
                await ctx.first(**waits())

    with Harness(shop(wrong)) as bot:
        bot.submit("order").result(within="1m")
    assert not [warning for warning in recwarn if "never awaited" in str(warning.message)]


def test_a_sync_handler_is_told_at_once_that_it_cannot_race():
    def blocking(ctx, _):
        ctx.first(paid=ctx.wait_for("paid"), late=ctx.sleep("1h"))

    with Harness(shop(blocking, retries=0)) as bot, pytest.raises(TaskFailed, match="needs an async handler"):
        bot.submit("order").result()


def cart_with(*calls):
    async def cart(ctx, _):
        seen = []
        while len(seen) < 3:
            name, call = await ctx.first(**{name: ctx.next_call(name) for name in calls}, late=ctx.sleep("1d"))
            seen.append(name)
            await call.answer(len(seen))
        return seen

    return shop(cart)


def test_a_deploy_adds_a_wait_to_an_open_task():
    with Harness(cart_with("remove")) as bot:
        task = bot.submit("order")
        task.call("remove")
        bot.skip("1h")  # so that the code without "add" has unloaded it
        bot.deploy(cart_with("add", "remove"))
        assert [task.call("add"), task.call("remove")] == [2, 3]
        assert task.result() == ["remove", "add", "remove"]


def test_a_deploy_that_removes_a_past_winner_stops_the_task():
    with Harness(cart_with("add", "remove")) as bot:
        task = bot.submit("order")
        task.call("remove")
        bot.deploy(cart_with("add"))
        with pytest.raises(TaskFailed, match="no longer has the wait"):
            task.result()


def asks_for(amount):
    async def refund(ctx, _):
        await ctx.post("room", f"Refund {amount}?")
        name, value = await ctx.first(answer=ctx.wait_for("approval"), withdrawn=ctx.wait_for("withdrawn"))
        return [name, value, amount]

    return shop(refund)


def test_an_approval_among_the_waits_counts_only_for_its_question():
    with Harness(asks_for(40)) as bot:
        task = bot.submit("order")
        bot.skip("1h")
        bot.deploy(asks_for(80))
        task.signal("approval", True)
        assert (task.state, bot.posts()) == ("held", ["Refund 40?", "Refund 80?"])
        bot.skip("1m")
        task.signal("approval", True)
        assert task.result() == ["answer", True, 80]


def asks_once_for(amount):
    async def refund(ctx, _):
        await ctx.post("room", f"Refund {amount}?")
        while True:
            name, value = await ctx.first(answer=ctx.wait_for("approval"), status=ctx.next_call("status"))
            if name == "answer":
                return [value, amount]
            await value.answer("open")

    return shop(refund)


@pytest.mark.parametrize("new_amount", [40, 4000])
def test_a_question_that_has_lost_a_race_still_binds_its_answer(new_amount):
    with Harness(asks_once_for(40)) as bot:
        task = bot.submit("order")
        bot.skip("1h")
        bot.deploy(asks_once_for(new_amount))
        assert [task.call("status") for _ in range(2)] == ["open", "open"]
        task.signal("approval", True)
        if new_amount == 40:
            assert task.result() == [True, 40]
        else:
            with pytest.raises(TaskFailed, match="would ask something else"):
                task.result()


def test_voided_answers_include_an_unread_yes():
    price, is_broken = [40], [True]

    async def refund(ctx, _):
        await ctx.post("room", f"Refund {await ctx.step('price', price.copy)}?")
        await ctx.first(answer=ctx.wait_for("approval"), withdrawn=ctx.wait_for("withdrawn"))
        await ctx.sleep("1h")
        if is_broken:
            raise NonRetryable("broken")

    with Harness(shop(refund)) as bot:
        task = bot.submit("order", delay="1m")  # so both answers come early, and are kept
        for manager in ("ann", "bob"):
            task.signal("approval", True, key=manager)
        bot.skip("2h")
        price[:], is_broken[:] = [4000], []
        task.retry(from_step="price", void_answers=True)
        bot.skip("2h")
        assert (task.state, bot.posts()) == ("held", ["Refund [40]?", "Refund [4000]?"])


def test_the_race_begins_again_if_a_failed_child_is_retried_with_its_parent():
    async def parent(ctx, _):
        return await ctx.first(paid=ctx.gather(await ctx.spawn("payment", None)), stop=ctx.wait_for("stop"))

    with Harness(shop(parent)) as bot:
        task = bot.submit("order")
        [payment] = bot.tasks("payment")
        payment.signal("money", -1)
        bot.skip("1h")
        payment.retry(from_step="ctx.wait_for money", void_answers=True)
        task.retry()
        task.signal("stop")
        assert task.result() == ["stop", None]


def test_a_turn_cannot_race_a_later_turn_of_its_conversation():
    async def turn(ctx, is_first):
        if is_first:
            await ctx.first(later=ctx.gather(await ctx.spawn("order", False)), stop=ctx.wait_for("stop"))

    with Harness(shop(turn, conversation=lambda _: "ada")) as bot, pytest.raises(TaskFailed, match="a later turn"):
        bot.submit("order", True).result(within="1h")


def test_waits_race_in_parallel_branches():
    async def branches(ctx, _):
        async def branch(name):
            return await ctx.first(**{name: ctx.wait_for(name)}, late=ctx.sleep("1d"))

        winners = await asyncio.gather(branch("left"), branch("right"))
        await ctx.sleep("1h")
        return winners

    with Harness(shop(branches)) as bot:
        task = bot.submit("order")
        task.signal("right", 2)
        bot.skip("1h")
        bot.crash()
        task.signal("left", 1)
        assert task.result(within="2h") == [["left", 1], ["right", 2]]
