"""Calls with answers, and signals from handlers: each happens once, and no caller is left waiting or misled."""

import asyncio

import pytest
from tests.agents import new_agent

from actonce import (
    CallRefused,
    ConfigError,
    KeyReused,
    NonRetryable,
    NoSuchTask,
    PayloadInvalid,
    TaskFailed,
    WaitTimeout,
    WrongState,
)
from actonce.features.waits import capacity
from actonce.features.waits.calls import TaskCalls
from actonce.testing import Harness, explore

PRICES = {"tea": 4, "cake": 3}


def shop(handler, **options):
    agent = new_agent("shop")
    agent.task("cart", **options)(handler)

    @agent.task("loader")
    async def loader(ctx, _):
        crates = []
        while crate := await ctx.wait_for("crate"):
            crates.append(crate)
        return crates

    return agent


async def price_of(item):
    await asyncio.sleep(1)
    return PRICES.get(item)


async def cart(ctx, _):
    total = 0
    while True:
        try:
            call = await ctx.next_call("add", timeout="1d")
        except WaitTimeout:
            return total
        price = await ctx.step("price", price_of, call.value)
        if price is None:
            await call.refuse(f"we have no {call.value}")
        else:
            total += price
            ctx.set_attributes(total=total)
            await call.answer(total)


def sync_cart(ctx, _):
    total = 0
    while True:
        try:
            call = ctx.next_call("add", timeout="1d")
        except WaitTimeout:
            return total
        if call.value not in PRICES:
            call.refuse(f"we have no {call.value}")
        else:
            total += PRICES[call.value]
            ctx.set_attributes(total=total)
            call.answer(total)


@pytest.mark.parametrize("handler", [cart, sync_cart], ids=["async", "sync"])
def test_the_same_key_gives_the_same_reply_also_after_the_end(handler):
    long_name = "gold " * 20_000  # its refusal is stored as a large value

    with Harness(shop(handler)) as bot:
        task = bot.submit("cart")
        for _ in range(2):
            assert task.call("add", "tea", key="a", timeout_s="1m") == 4
            with pytest.raises(CallRefused) as refusal:
                task.call("add", long_name, key="b", timeout_s="1m")
            assert str(refusal.value) == f"we have no {long_name}"
            with pytest.raises(KeyReused):
                task.call("add", "cake", key="a")
            if task.state != "done":
                bot.skip("1h")
                assert [task.call("add", "cake", timeout_s="1m") for _ in range(2)] == [7, 10]
                assert task.result(within="2d") == 10
                bot.crash()
        with pytest.raises(WrongState, match="takes no call"):
            task.call("add", "tea")


@pytest.mark.slow
def test_each_call_counts_once_whichever_fault_strikes():
    def scenario(bot):
        task = bot.submit("cart", key=1)
        assert [task.call("add", "tea", timeout_s="10m") for _ in range(2)] == [4, 8]
        assert task.attributes() == {"total": 8}
        assert task.result(within="2d") == 8

    explored = explore(shop(cart), scenario, sample=10)
    assert not explored.needed_operator


def test_a_call_that_has_timed_out_is_still_served():
    async def slow(ctx, _):
        await ctx.sleep("1h")
        await (await ctx.next_call("add")).answer("late")

    with Harness(shop(slow)) as bot:
        task = bot.submit("cart")
        with pytest.raises(TimeoutError):
            task.call("add", key="a", timeout_s="1m")
        task.result(within="2h")
        assert task.call("add", key="a") == "late"


@pytest.mark.parametrize("ending", ["return", "failure", "cancellation"])
def test_a_call_does_not_wait_for_a_task_that_has_ended(ending):
    async def deaf(ctx, _):
        await ctx.sleep("10m")
        if ending == "failure":
            raise NonRetryable("closed")

    with Harness(shop(deaf)) as bot:
        task = bot.submit("cart")
        began = bot.now
        with pytest.raises(TimeoutError):
            task.call("add", key="a")
        if ending == "cancellation":
            task.cancel()
        with pytest.raises(WrongState, match="has ended without an answer"):
            task.call("add", key="a", timeout_s="1d")
        assert (bot.now - began).total_seconds() < 15 * 60


def served_after_a_retry(*, fails_after):
    """The cart fails with one call taken, one queued whose caller is told, and one whose caller has gone away."""
    is_broken = [True]

    async def fragile(ctx, _):
        await ctx.wait_for("open")
        served = []
        while len(served) < 3:
            try:
                call = await ctx.next_call("add", timeout="1h")
            except WaitTimeout:
                break
            if fails_after == "a step":
                await ctx.step("price", price_of, call.value)
            if is_broken:
                raise NonRetryable("broken")
            served.append(call.value)
            await call.answer(len(served))
        return served

    with Harness(shop(fragile)) as bot:
        task = bot.submit("cart")
        for key in ("taken", "queued", "unheard"):
            with pytest.raises(TimeoutError):
                task.call("add", key, key=key)
        task.signal("open")
        bot.skip("1h")
        with pytest.raises(WrongState, match="may have acted"):
            task.call("add", "taken", key="taken")
        with pytest.raises(WrongState, match=r"call 'add'$"):
            task.call("add", "queued", key="queued")
        is_broken.clear()
        task.retry()
        bot.crash()
        return task.result(within="2h")


def test_a_retry_serves_no_call_whose_caller_was_told_that_the_task_has_ended():
    assert served_after_a_retry(fails_after="the wait") == ["unheard"]


def test_a_retry_finishes_a_call_for_which_work_is_recorded():
    assert served_after_a_retry(fails_after="a step") == ["taken", "unheard"]


def test_a_retry_that_serves_closed_calls_is_caught(bug_patch):
    bug_patch.setattr(TaskCalls, "_close", lambda *_: None)
    assert served_after_a_retry(fails_after="the wait") == ["taken", "queued", "unheard"]


def test_a_call_takes_one_reply_and_stays_open_after_a_bad_one():
    async def clumsy(ctx, _):
        call = await ctx.next_call("add")
        with pytest.raises(PayloadInvalid, match="the answer"):
            await call.answer(object())
        await call.answer(1)
        with pytest.raises(WrongState):
            await call.refuse("no")

    with Harness(shop(clumsy)) as bot:
        task = bot.submit("cart")
        assert task.call("add") == 1
        task.result()


def test_calls_count_towards_the_limit_of_signals_but_replies_do_not(monkeypatch):
    monkeypatch.setattr(capacity, "UNREAD_MAX", 3)
    monkeypatch.setattr(capacity, "RECEIVED_MAX", 3)
    with Harness(shop(sync_cart)) as bot:
        task = bot.submit("cart")
        task.signal("other")
        assert [task.call("add", "tea") for _ in range(2)] == [4, 8]
        with pytest.raises(WrongState, match="the limit for one task"):
            task.call("add", "tea")


def test_a_replay_that_would_answer_otherwise_stops():
    def release(factor):
        async def counter(ctx, _):
            call = await ctx.next_call("add")
            await call.answer(call.value * factor)
            await ctx.wait_for("close")
            return call.value * factor

        return shop(counter)

    with Harness(release(1)) as bot:
        task = bot.submit("cart")
        assert task.call("add", 40, key="a") == 40
        bot.deploy(release(2))
        with pytest.raises(TaskFailed, match="other input"):
            task.result()
        task.retry(accept_differences=True)
        task.signal("close")
        assert (task.result(), task.call("add", 40, key="a")) == (80, 40)


@pytest.mark.parametrize("moment", ["during", "after"])
def test_a_task_never_ships_what_it_has_refused_before_a_crash(moment):
    def release(is_in_stock):
        async def order(ctx, _):
            call = await ctx.next_call("buy")
            await (call.answer("yes") if is_in_stock else call.refuse("sold out"))
            return is_in_stock

        return shop(order)

    with Harness(release(is_in_stock=False)) as bot:
        task = bot.submit("cart")
        bot.deploy(release(is_in_stock=True), at=f"{moment} step ctx.reply buy")
        with pytest.raises(CallRefused):
            task.call("buy")
        with pytest.raises(TaskFailed, match="other input"):
            task.result()


def test_a_step_that_runs_again_cannot_give_another_answer():
    prices = [40, 80, 80, 80]

    async def quote(ctx, _):
        call = await ctx.next_call("quote")

        async def answer():
            await call.answer(price := prices.pop(0))
            if price == 40:
                raise OSError("down")
            return price

        return await ctx.step("quote", answer)

    with Harness(shop(quote)) as bot:
        task = bot.submit("cart")
        assert task.call("quote") == 40
        with pytest.raises(TaskFailed, match="another reply"):
            task.result(within="1h")


@pytest.mark.parametrize("new_price", [40, 80])
def test_a_retry_from_an_earlier_step_serves_calls_again_and_sends_nothing_twice(new_price):
    price, is_broken = [40], [True]

    async def quote(ctx, _):
        quoted = await ctx.step("price", price.copy)
        call = await ctx.next_call("quote")
        await ctx.signal("loader/1", "crate", quoted)
        await call.answer(quoted)
        if is_broken:
            raise NonRetryable("broken")
        return quoted

    with Harness(shop(quote)) as bot:
        loader, task = bot.submit("loader", key=1), bot.submit("cart")
        assert task.call("quote", key="a") == [40]
        price[:], is_broken[:] = [new_price], []
        task.retry(from_step="price", void_answers=True)
        if new_price != 40:
            with pytest.raises(TaskFailed, match="--accept-differences") as stop:
                task.result()
            assert "unreadable" not in str(stop.value)
            task.retry(accept_differences=True)
        loader.signal("crate", None)
        assert (task.result(), task.call("quote", key="a"), loader.result()) == ([new_price], [40], [[40]])


# Signals from handlers


def delivery(second_crate):
    async def deliver(ctx, _):
        loader = await ctx.spawn("loader", None)
        await ctx.signal(loader, "crate", "apples")
        await ctx.signal(loader.id, "crate", second_crate)
        await ctx.sleep("1h")
        await ctx.signal(loader, "crate", None)
        [loaded] = await ctx.gather(loader)
        return [loaded, await ctx.signal(loader, "crate", "too late")]

    return shop(deliver)


@pytest.mark.slow
def test_each_signal_of_a_handler_arrives_once_whichever_fault_strikes():
    def scenario(bot):
        assert bot.submit("cart", key=1).result(within="2h") == [["apples", "apples"], False]

    explored = explore(delivery("apples"), scenario, sample=10)
    assert not explored.needed_operator
    assert "give each a key" not in str(explored)


def test_a_replay_that_would_send_another_value_stops():
    with Harness(delivery("pears")) as bot:
        task = bot.submit("cart")
        bot.deploy(delivery("plums"))
        bot.skip("2h")
        with pytest.raises(TaskFailed, match="other input"):
            task.result()


def test_a_sync_handler_signals_with_a_key_from_inside_a_step_that_runs_again():
    failures = [OSError("down")]

    def deliver(ctx, _):
        loader = ctx.spawn("loader", None)

        def load():
            with pytest.raises(ConfigError, match="needs key="):
                ctx.signal(loader, "crate", "apples")
            ctx.signal(loader, "crate", "apples", key=1)
            with pytest.raises(KeyReused):
                ctx.signal(loader, "crate", "pears", key=1)
            if failures:
                raise failures.pop()

        ctx.step("load", load)
        ctx.signal(loader, "crate", None)
        return ctx.gather(loader)

    with Harness(shop(deliver)) as bot:
        assert bot.submit("cart").result(within="1h") == [["apples"]]


def test_a_signal_for_an_unknown_task_raises():
    async def deliver(ctx, _):
        await ctx.signal("loader/nobody", "crate")

    with Harness(shop(deliver, retries=0)) as bot, pytest.raises(TaskFailed, match=NoSuchTask.__name__):
        bot.submit("cart").result(within="1m")
