"""The story that `actonce explain` tells on a terminal."""

import asyncio
import json

import pytest
from tests.agents import new_agent
from tests.docs.pages import DOCS
from tests.runtime.facade.histories import SETTINGS, ask, get
from tests.runtime.harness import Lab, run

from actonce import LAN, CallableSink, NonRetryable, SinkRefused, SinkUnknown, WaitTimeout
from actonce_crdt import Waiting


def shop():
    agent = new_agent("shop")

    async def publish(body, key):
        """A sync function would run in a thread, which virtual time does not wait for."""

    agent.sink("desk", CallableSink(publish))

    @agent.task("mail")
    async def mail(ctx, payload):
        return await ctx.post("desk", "sent")

    return agent


async def echo(value):
    return value


async def story(lab, task, name="a"):
    return (await get(lab.engine(name), f"/explain/{task}?plain=1"))["plain_story"]


async def texts(lab, task, name="a"):
    """Without the first two lines, which every story has."""
    return [line["text"] for line in await story(lab, task, name)][2:]


async def post(lab, path, **body):
    response = await ask(lab.engine("a"), path, "POST", json.dumps(body).encode())
    assert response.status in (200, 202), response.body


async def compacted(lab, has_happened, name="a"):
    for number in range(100):  # only new entries bring a compaction about
        await lab.outcome("mail", key=str(number), name=name)
        await lab.lapse(1)
        if has_happened():
            return
    pytest.fail("no compaction has had that result")


def test_the_manual_shows_a_task_that_pays_fails_is_retried_and_fails_over():
    agent = shop()
    bookings = []

    async def pay(euros):
        return "re_1"

    async def book():
        bookings.append(None)
        if len(bookings) == 1:
            raise NonRetryable("the ledger is closed")
        if len(bookings) == 2:
            await asyncio.Event().wait()
        return "booked"

    @agent.task("refund")
    async def refund(ctx, item):
        euros = await ctx.step("price", echo, 40)
        await ctx.now()
        await ctx.post("desk", f"Refund {euros} euros?")
        await ctx.wait_for("approval")
        await ctx.effect("pay", pay, euros)
        await ctx.step("book", book)
        return "refunded"

    async def scenario():
        lab = Lab(agent, "abc")
        await lab.form()
        lab.submit("a", "refund", "tea", "7")
        await lab.lapse(4)
        await post(lab, "/signal", task="refund/7", name="approval", value=True)
        await lab.sure(lambda: lab.state("refund/7").done is not None)
        await post(lab, "/retry/refund/7")
        await lab.sure(lambda: len(bookings) == 2)
        lab.kill(lab.state("refund/7").claim.claimant[0])
        await lab.sure(lambda: lab.state("refund/7", "b").done is not None)
        return [f"{line['replica']}  {line['text']}" for line in await story(lab, "refund/7", "b")]

    page = (DOCS / "operations" / "monitor.md").read_text(encoding="utf-8")
    assert run(scenario) == [line.split("Z  ")[1] for line in page.splitlines() if line.startswith("2027-")]


def test_waits_children_and_caught_errors_are_told_once_also_from_the_archive():
    agent = shop()

    async def broken():
        raise ValueError("no stock")

    @agent.task("order", retries=2)
    async def order(ctx, payload):
        with pytest.raises(ValueError, match="no stock"):
            await ctx.step("stock", broken)
        with pytest.raises(WaitTimeout):
            await ctx.wait_for("coupon", timeout=1)
        await ctx.gather(await ctx.spawn("mail", None, key="m"))
        await ctx.sleep(12)
        if ctx.attempt < 3:
            raise KeyError(ctx.attempt)
        return await ctx.step("long", echo, "x" * 200) and None

    async def scenario():
        lab = Lab(agent, "a", SETTINGS)
        await lab.form()
        await lab.outcome("order")
        fresh = await texts(lab, "order/k")
        assert [text.partition(" until 2")[0] for text in fresh] == [
            "the handler went on after step 'stock' raised 'ValueError: no stock'",
            "began to wait for signal 'coupon'",
            "the wait for signal 'coupon' timed out",
            "spawned child mail/order/k>m (now done)",
            "began to wait for the results of other tasks",
            "began to sleep",
            "attempt 1 failed: KeyError: 1",
            "attempt 2 failed: KeyError: 2",
            f"step 'long' returned \"{'x' * 99}...",
            "the task returned null",
        ]
        await compacted(lab, lambda: "order/k" not in lab.engine("a").ledger.state.tasks)
        assert await texts(lab, "order/k") == fresh

    run(scenario)


def test_a_refused_and_an_in_doubt_effect_are_not_told_as_done():
    agent = shop()
    errors = [SinkUnknown("timed out"), SinkRefused("busy")]

    async def charge(euros, currency):
        raise errors.pop()

    @agent.task("pay")
    async def pay(ctx, payload):
        return await ctx.effect("charge", charge, 40, currency="EUR")

    async def scenario():
        lab = Lab(agent)
        await lab.form()
        lab.submit("a", "pay", None, "k")
        await lab.sure(lambda: lab.engine("a").doubts.of("pay/k"))
        await post(lab, "/doubts/pay%2Fk%2Fcharge%230", answer="posted", result="ch_1")
        await lab.sure(lambda: lab.state("pay/k").done is not None)
        return [text.replace("effect 'charge' (pay/k/charge#0)", "IT") for text in await texts(lab, "pay/k")]

    assert run(scenario) == [
        'began IT with 40, currency="EUR"',
        "a call of IT failed: busy",
        "IT was not carried out",
        "began to send IT again",
        "a call of IT failed: timed out",
        "IT is in doubt: it may or may not have happened",
        'IT was given the result "ch_1"',
        "an operator confirmed that IT has happened",
        'the task returned "ch_1"',
    ]


def test_a_retry_from_a_step_tells_only_the_steps_that_ran_again():
    agent = shop()
    runs = []

    @agent.task("write")
    async def write(ctx, payload):
        runs.append(None)
        await ctx.step("picture", echo, 2)
        await ctx.step("draft", echo, 1)
        if len(runs) == 1:
            raise NonRetryable("bad draft")

    async def scenario():
        lab = Lab(agent)
        await lab.form()
        await lab.outcome("write")
        await post(lab, "/rewind/write/k", step="draft")
        await lab.sure(lambda: len(runs) == 2 and lab.state("write/k").done is not None)
        return await texts(lab, "write/k")

    assert run(scenario) == [
        "step 'picture' returned 2",
        "step 'draft' returned 1",
        "the task failed: NonRetryable: bad draft",
        "an operator chose to run it again from step 'draft'",
        "an operator retried the task",
        "step 'draft' returned 1",
        "the task returned null",
    ]


def test_a_retry_that_stops_before_a_second_payment_tells_only_the_first():
    agent = shop()
    names = ["transfer"]

    @agent.task("pay")
    async def pay(ctx, payload):
        await ctx.effect(names[-1], echo, 40)
        if len(names) == 1:
            names.append("wire")
            raise NonRetryable("a bug")

    async def scenario():
        lab = Lab(agent)
        await lab.form()
        await lab.outcome("pay")
        await post(lab, "/retry/pay/k")
        await lab.sure(lambda: lab.state("pay/k").done is not None)
        return [text.partition(": ")[0] for text in await texts(lab, "pay/k")]

    assert run(scenario) == [
        "effect 'transfer' (pay/k/transfer#0) with 40 returned 40",
        "the task failed",
        "an operator retried the task",
        "the handler stopped to ask an operator about a side effect",
        "the task failed",
    ]


def test_a_suspended_task_that_wakes_on_another_replica_has_not_failed_over():
    agent = shop()

    @agent.task("ask", guard="available")  # under a guard, a release would outlast the compaction and end the claim
    async def asks(ctx, payload):
        await ctx.wait_for("go")
        async with asyncio.timeout(3_600):  # it stays in RAM, so compaction copies only its latest entries
            await ctx.wait_for("more")

    async def scenario():
        lab = Lab(agent, "abc", SETTINGS)
        await lab.form()
        lab.submit("a", "ask", None, "k")
        await lab.lapse(LAN.unload_after_s + 2)
        owner = (await story(lab, "ask/k"))[-1]["replica"]
        other = next(name for name in "abc" if name != owner)
        lab.kill(owner)
        await lab.lapse(5)
        lab.signal(other, "ask/k", "go", 1)
        await lab.lapse(2)
        fresh = await texts(lab, "ask/k", other)
        assert any(text.startswith("the task went to replica") for text in fresh)
        assert not any("failover" in text for text in fresh)
        view = lab.engine(other).ledger.view_of
        await compacted(
            lab, lambda: sum(type(entry) is Waiting for entry in view("ask/k").history("ask/k")) == 1, other
        )
        assert await texts(lab, "ask/k", other) == fresh

    run(scenario)


def test_a_long_story_counts_its_repetitions_and_keeps_a_single_payment():
    agent = shop()

    @agent.task("many")
    async def many(ctx, rounds):
        for number in range(rounds):
            await ctx.step("fetch", echo, number)
            if number == 30:
                await ctx.effect("charge", echo, 40)
            if number > 40:
                await ctx.post("desk", number)

    async def scenario():
        lab = Lab(agent)
        await lab.form()
        await lab.outcome("many", 60)
        return [text.partition(" (")[0] for text in await texts(lab, "many/k")]

    assert run(scenario) == [
        "step 'fetch' returned 0",
        "step 'fetch#2' returned 1",
        "step 'fetch#3' returned 2",
        "... not shown: 28 steps",
        "effect 'charge'",
        "... not shown: 11 steps",
        "posted to 'desk'",
        "step 'fetch#43' returned 42",
        "posted to 'desk'",
        "step 'fetch#44' returned 43",
        "posted to 'desk'",
        "... not shown: 13 steps, 13 posts to 'desk'",
        "step 'fetch#58' returned 57",
        "posted to 'desk'",
        "step 'fetch#59' returned 58",
        "posted to 'desk'",
        "step 'fetch#60' returned 59",
        "posted to 'desk'",
        "the task returned null",
    ]
