"""A run that leaves out a finished side effect stops, and correct programs go on, if need be with a one-line cure."""

import asyncio
import json
from contextlib import contextmanager, nullcontext, suppress

import pytest
from tests.agents import new_agent
from tests.marks import require

from actonce import CallableSink, Effect, EffectFailed, SinkRefused, Step, TaskFailed
from actonce.features.replay.omissions import Omissions
from actonce.testing import Harness

STOPS = "stops"


class Shop:
    """The world outside: what was done, and a service that is down for its first calls."""

    def __init__(self, outages=1):
        self.done = []
        self.outages = outages
        self.is_busy = False

    def act(self, what, key=None):
        if what == "refused":
            raise SinkRefused("no", permanent=True)
        if what != "search":
            self.done.append(what)
        elif self.is_busy:
            raise SinkRefused("busy")

    def search(self):
        if self.outages:
            self.outages -= 1
            raise ConnectionRefusedError("down")

    def run(self, handler, **options):
        """Return the handler's result or `STOPS`, and what was done."""
        agent = new_agent("shop")
        agent.sink("out", CallableSink(self.act))
        agent.task("job", retry_for="1h", **options)(handler)

        @agent.task("child")
        async def child(ctx, what):
            await ctx.post("out", what)

        with Harness(agent, sinks=agent.sinks) as bot:
            task = bot.submit("job")
            try:
                return task.result(within="5h"), self.done
            except TaskFailed as failure:
                self.error = str(failure)
                assert "StepsChanged" in self.error
                return STOPS, self.done


ACTS = {
    "post": lambda ctx, shop, what, key=None: ctx.post("out", what, key=key),
    "effect": lambda ctx, shop, what, key=None: ctx.effect(Effect("act", key=key), shop.act, what),
    "child": lambda ctx, shop, what, key=None: ctx.spawn("child", what, key=key),
}


def trip(shop, act, place, *, key=None, around=lambda ctx: nullcontext()):
    """Return a handler that books a hotel, undoes that if its search fails, and otherwise books a flight."""

    if place == "tool":
        require("openai")
        from actonce.loop import run_turn

    async def book(ctx):
        await ctx.post("out", "hotel")
        try:
            if place == "tool":  # the loop gives any other error to the model
                shop.is_busy = ctx.attempt <= shop.outages
                await ctx.post("out", "search")
            else:
                shop.search() if ctx.in_step else await ctx.step("search", shop.search)
        except ConnectionError, EffectFailed:
            with around(ctx):
                await ACTS[act](ctx, shop, "undo", key)
            raise
        await ctx.post("out", "flight")
        return "booked"

    async def in_step(ctx, _):
        return await ctx.step(Step("book", retries=int(place == "retried step")), book, ctx)

    async def in_tool(ctx, _):
        async def model(ctx, messages):
            if messages[-1]["role"] == "tool":
                return {"content": messages[-1]["content"]}
            return {"tool_calls": [{"id": "1", "function": {"name": "book", "arguments": json.dumps({})}}]}

        return await run_turn(ctx, "Book", prompt="You book.", tools=[book], client=model, model="fake")

    async def in_handler(ctx, _):
        return await book(ctx)

    def in_sync_handler(ctx, _):
        ctx.post("out", "hotel")
        try:
            ctx.step("search", shop.search)
        except ConnectionError:
            with around(ctx):
                ACTS[act](ctx, shop, "undo", key)
            raise
        ctx.post("out", "flight")
        return "booked"

    return {"handler": in_handler, "sync handler": in_sync_handler, "tool": in_tool}.get(place, in_step)


everywhere = pytest.mark.parametrize(
    "place", ["handler", "sync handler", "step", "retried step", pytest.param("tool", marks=pytest.mark.slow)]
)
of_each_type = pytest.mark.parametrize("act", ACTS)


@everywhere
@of_each_type
def test_a_retry_that_leaves_out_an_undo_stops_before_it_acts(act, place):
    shop = Shop()
    assert shop.run(trip(shop, act, place)) == (STOPS, ["hotel", "undo"])
    assert "give the call a key or put it inside `with ctx.may_differ():`" in shop.error


def test_a_forgotten_undo_is_caught(bug_patch):
    bug_patch.setattr(Omissions, "_is_owed", lambda *_: False)
    shop = Shop()
    assert shop.run(trip(shop, "post", "handler")) == ("booked", ["hotel", "undo", "flight"])


@everywhere
@of_each_type
@pytest.mark.parametrize("cure", [{"key": "notice"}, {"around": lambda ctx: ctx.may_differ()}], ids=["key", "differ"])
def test_a_key_or_may_differ_excuses_a_notice_in_an_outage(act, place, cure):
    shop = Shop(outages=3)
    result, done = shop.run(trip(shop, act, place, **cure))
    assert (result, sorted(done)) == ("booked", ["flight", "hotel", "undo"])


def paying_under_a_fresh_key(shop):
    async def handler(ctx, _):
        await ctx.effect(Effect("pay", key=ctx.attempt), shop.act, "pay")
        await ctx.step("search", shop.search)

    return handler


def test_a_fresh_key_stops_before_it_pays_again():
    shop = Shop()
    assert shop.run(paying_under_a_fresh_key(shop)) == (STOPS, ["pay"])


def test_a_second_payment_under_a_fresh_key_is_caught(bug_patch):
    bug_patch.setattr(Omissions, "_is_repeated_by", lambda *_: False)
    shop = Shop()
    assert shop.run(paying_under_a_fresh_key(shop)) == (None, ["pay", "pay"])


# Correct programs. Each gets the block in which it makes the call that a replay may leave out.


async def a_notice_in_a_finally_block(ctx, shop, block):
    try:
        await ctx.step("search", shop.search)
    finally:
        await ctx.post("out", "searched")


async def a_fallback_that_succeeds(ctx, shop, block):
    try:
        await ctx.step("search", shop.search)
    except ConnectionError:
        await ctx.post("out", "fallback")
    await ctx.sleep("1h")


async def a_refused_post_that_the_retry_leaves_out(ctx, shop, block):
    async def work():
        try:
            shop.search()
        except ConnectionError:
            with suppress(EffectFailed):
                await ctx.post("out", "refused")
            raise

    await ctx.step(Step("work", retries=1), work)
    await ctx.sleep("1h")


async def a_new_key_after_a_refusal(ctx, shop, block):
    def charge(euros):
        with suppress(ConnectionError):
            shop.search()
            return shop.act("paid")
        raise LookupError("declined")

    async def work():
        await ctx.effect(Effect("charge", key=shop.outages, refusals=LookupError), charge, 5)

    await ctx.step(Step("work", retries=1), work)


@contextmanager
def ticking(tick):
    async def loop():
        while True:
            await tick()
            await asyncio.sleep(4)

    ticker = asyncio.create_task(loop())
    try:
        yield
    finally:
        ticker.cancel()


async def a_ticker_beside_steps_that_outlast_the_timeout_together(ctx, shop, block):
    for _ in range(2):
        with ticking(lambda: ctx.post("out", "typing")):
            await ctx.step("think", asyncio.sleep, 18)
        await ctx.sleep("1h")


async def a_ticker_of_effects_beside_a_retry_that_is_quicker(ctx, shop, block):
    async def think():
        await asyncio.sleep(18 * shop.outages)
        shop.search()

    with block(), ticking(lambda: ctx.effect("type", shop.act, "typing")):
        await ctx.step("think", think)


async def equal_calls_with_keys_in_another_order(ctx, shop, block):
    async def credit(user, pause_s):
        await asyncio.sleep(pause_s)
        await ctx.post("out", "credit", key=user)
        await ctx.step(Step("search", key=user), shop.search)

    await asyncio.gather(credit("ann", ctx.attempt - 1), credit("bob", 0.5))


async def a_loop_over_the_open_orders(ctx, shop, block):
    for order in [{"id": one} for one in ("a", "b") if one not in shop.done]:
        await ctx.effect(Effect("ship", key=order["id"]), lambda: shop.act(order["id"]))  # noqa: B023
        await ctx.step(Step("search", key=order["id"]), shop.search)


async def one_moment_in_an_outage(ctx, shop, block):
    try:
        await ctx.step("search", shop.search)
    except ConnectionError as error:
        with block():
            await ctx.post("out", f"One moment: {error}" if ctx.attempt == 1 else "Still down")
        raise


async def an_alert_in_each_attempt(ctx, shop, block):
    with block():
        await ctx.post("out", "attempt", key=ctx.attempt)
    await ctx.step("search", shop.search)


async def a_welcome_for_a_new_user(ctx, shop, block):
    if not shop.done:
        with block():
            await ctx.post("out", "welcome")
    await ctx.sleep("1h")
    await ctx.post("out", "answer")


async def a_notice_at_the_start_of_a_retry(ctx, shop, block):
    if ctx.attempt == 2:
        await ctx.post("out", "trying again", key="again")
    with block():
        await ctx.post("out", "hello")
    await ctx.step("search", shop.search)


GO_ON = [
    (a_notice_in_a_finally_block, ["searched"]),
    (a_fallback_that_succeeds, ["fallback"]),
    (a_refused_post_that_the_retry_leaves_out, []),
    (a_new_key_after_a_refusal, ["paid"]),
    (a_ticker_beside_steps_that_outlast_the_timeout_together, ["typing"] * 10),
    (a_ticker_of_effects_beside_a_retry_that_is_quicker, ["typing"] * 5),
    (equal_calls_with_keys_in_another_order, ["credit"] * 2),
    (a_loop_over_the_open_orders, ["a", "b"]),
]
NEED_MAY_DIFFER = [
    (a_notice_at_the_start_of_a_retry, ["hello", "trying again"]),
    (one_moment_in_an_outage, ["One moment: down"]),
    (an_alert_in_each_attempt, ["attempt"] * 2),
    (a_welcome_for_a_new_user, ["welcome", "answer"]),
]


@pytest.mark.parametrize("may_differ", [False, True])
@pytest.mark.parametrize(("program", "done"), GO_ON + NEED_MAY_DIFFER, ids=lambda one: getattr(one, "__name__", ""))
def test_a_correct_program_goes_on_or_has_a_cure(program, done, may_differ):
    shop = Shop()

    async def handler(ctx, _):
        await program(ctx, shop, ctx.may_differ if may_differ else nullcontext)

    if may_differ or (program, done) in GO_ON:
        assert shop.run(handler, timeout=30) == (None, done)
    else:
        assert shop.run(handler, timeout=30) == (STOPS, done[:1])
        assert "ctx.may_differ()" in shop.error
