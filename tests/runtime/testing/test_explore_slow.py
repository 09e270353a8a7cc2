"""`explore` with a service that acts after its caller's timeout, and the 15 minutes of a lookup without a lag."""

import asyncio
import re
from datetime import timedelta

import pytest
from tests.agents import new_agent

from actonce import CallableSink, ConfigError, Effect, HttpSink, idempotency_key
from actonce.core import sink as sinks
from actonce.testing import explore

SINK_OPTIONS = {"timeout": "publish_timeout_s", "lookup_lag": "lookup_lag_s", "dedupe_window": "dedupe_window_s"}
POINTS = {"post": "before post bank", "effect": "before effect bank"}


class Bank:
    """It takes `takes_s` for a payment, and its search shows that `lags_s` later. It may ignore a repeated key."""

    def __init__(self, *, takes_s=0, lags_s=0, dedupes=None):
        self.takes_s, self.lags_s, self.dedupes = takes_s, lags_s, dedupes
        self.paid = []

    def has(self, key):
        return key in dict(self.paid)

    async def pay(self, body, key):
        is_known = self.dedupes and self.has(key)
        await asyncio.sleep(self.takes_s)
        if not (is_known or (self.dedupes == "overlapping" and self.has(key))):
            self.paid.append((key, asyncio.get_running_loop().time()))
        return "paid"

    async def find(self, key):
        shown_until = asyncio.get_running_loop().time() - self.lags_s
        return "paid" if any(paid == key and at <= shown_until for paid, at in self.paid) else None


def explore_payment(bank, how, fault="slow", *, lookup=False, **declared):
    """Explore a payment whose parent waits for five minutes, which an idle wait for the assumed lag would outlast."""
    agent = new_agent("shop")
    declared = {"timeout": 20, **declared, "lookup": bank.find if lookup else None}
    if how == "post":
        agent.sink(
            "bank", CallableSink(bank.pay, **{SINK_OPTIONS.get(name, name): declared[name] for name in declared})
        )

    async def pay():
        return await bank.pay(5, idempotency_key())

    @agent.task("pay")
    async def pay_once(ctx, _):
        return await (ctx.post("bank", 5) if how == "post" else ctx.effect(Effect("bank", **declared), pay))

    @agent.task("order", retries=0)
    async def order(ctx, _):
        return await ctx.gather(await ctx.spawn("pay", None), timeout="5m")

    def scenario(bot):
        bank.paid.clear()
        task = bot.submit("order")
        assert len(bank.paid) == 1, "paid twice" if bank.paid else "not paid"
        assert task.result() == ["paid"]

    return explore(agent, scenario, only=f"{fault} {POINTS[how]}", sinks=agent.sinks)


TRUE = {
    "no lag": ({}, {"lookup": True, "lookup_lag": 0}),
    "nearly all of its timeout": ({"takes_s": 19.5}, {"lookup": True, "lookup_lag": 0}),
    "all of its lag": ({"takes_s": 3, "lags_s": 30}, {"lookup": True, "lookup_lag": 30}),
    "an undeclared lag": ({"lags_s": 45}, {"lookup": True}),
    "a window": ({"takes_s": 3, "dedupes": "finished"}, {"dedupe_window": "1h"}),
    "a window and a lookup": ({"takes_s": 3, "dedupes": "finished"}, {"dedupe_window": "1h", "lookup": True}),
    "a unique index": ({"takes_s": 3, "dedupes": "overlapping"}, {"dedupe_window": "1h", "dedupe_concurrent": True}),
}
UNTRUE = {
    "no lag": ({"lags_s": 5}, {"lookup": True, "lookup_lag": 0}),
    "too short a lag": ({"takes_s": 3, "lags_s": 30}, {"lookup": True, "lookup_lag": 25}),
    "a unique index": ({"takes_s": 3, "dedupes": "finished"}, {"dedupe_window": "1h", "dedupe_concurrent": True}),
}


@pytest.mark.parametrize("how", POINTS)
@pytest.mark.parametrize("case", TRUE)
def test_a_true_declaration_passes_without_an_operator(case, how):
    service, declared = TRUE[case]
    assert not explore_payment(Bank(**service), how, **declared).needed_operator


@pytest.mark.parametrize("how", POINTS)
@pytest.mark.parametrize("case", UNTRUE)
def test_an_untrue_declaration_is_caught(case, how):
    service, declared = UNTRUE[case]
    with pytest.raises(AssertionError, match=r"(?s)times out, but the service goes on.*AssertionError: paid twice"):
        explore_payment(Bank(**service), how, **declared)


def test_a_timeout_that_is_declared_a_refusal_is_caught():
    with pytest.raises(AssertionError, match=r"(?s)order/\S+ failed\n.* effect bank happens.*TaskFailed"):
        explore_payment(Bank(), "effect", refusals=OSError)


@pytest.mark.parametrize("how", POINTS)
def test_the_operator_answers_only_when_the_service_has_acted(how):
    assert explore_payment(Bank(), how).needed_operator


@pytest.mark.parametrize("how", POINTS)
def test_a_lookup_that_is_trusted_without_the_assumed_lag_is_caught(how, bug_patch):
    bug_patch.setattr(sinks, "ASSUMED_LOOKUP_LAG_S", 0.0)
    with pytest.raises(AssertionError, match="AssertionError: paid twice"):
        explore_payment(Bank(), how, lookup=True)


@pytest.mark.parametrize("how", POINTS)
@pytest.mark.parametrize("fault", ["crash", "offline", "fail"])
def test_no_trial_waits_for_the_lag_of_a_request_that_never_came(fault, how):
    assert not explore_payment(Bank(), how, fault, lookup=True).needed_operator


@pytest.mark.parametrize(("declared", "needs_operator"), [({}, True), ({"atomic": True}, False)])
def test_a_failed_connection_proves_nothing_unless_the_effect_is_atomic(declared, needs_operator):
    assert bool(explore_payment(Bank(), "effect", "fail", **declared).needed_operator) == needs_operator


def room_agent(**declared):
    agent = new_agent("shop")
    agent.sink("room", HttpSink("http://room.example", lookup_url="http://room.example?key={key}", **declared))

    @agent.task("greet")
    async def greet(ctx, _):
        await ctx.post("room", "hello")

    return agent


@pytest.mark.parametrize("lag_s", [0, 30, None])
def test_the_fake_of_a_sink_is_slow_too(lag_s):
    def scenario(bot):
        began_at = bot.now
        assert (bot.submit("greet").state, bot.posts()) == ("done", ["hello"])
        delays_s.append(round((bot.sent[0].at - began_at).total_seconds()))

    delays_s = []
    found = explore(room_agent(lookup_lag_s=lag_s), scenario, faults=["slow"])
    assert (found.trials, found.needed_operator) == (["slow before post room"], [])
    assert delays_s == [0, 0, 11 if lag_s is None else 1]


def test_a_harness_lets_the_assumed_lag_pass_by_itself(run_agent):
    calls = []

    async def pay():
        calls.append(bot.now)
        if len(calls) == 1:
            raise TimeoutError

    agent = new_agent("shop")

    @agent.task("pay")
    async def pay_once(ctx, _):
        await ctx.effect(Effect("pay", lookup=lambda key: None), pay)

    bot = run_agent(agent)
    assert bot.submit("pay").state == "done"
    assert timedelta(minutes=15) < calls[1] - calls[0] < timedelta(minutes=17)


async def with_the_handlers_client(ctx, paid):
    async def pay():
        if not is_open:
            raise RuntimeError("the client is closed")
        paid.append(5)

    is_open = True
    try:
        await ctx.effect("pay", pay)
    finally:
        is_open = False


async def with_an_event(ctx, paid):
    async def pay():
        paid.append(5)
        ctx.emit("paid")

    await ctx.effect("pay", pay)


async def with_a_quota(ctx, paid):
    async def pay():
        async with ctx.quota("bank"):
            paid.append(5)

    await ctx.effect("pay", pay)


async def in_a_thread(ctx, paid):
    await ctx.effect(Effect("pay", timeout=5), lambda: paid.append(5))


async def with_a_time_limit(ctx, paid):
    async def pay():
        paid.append(5)

    await asyncio.wait_for(ctx.effect("pay", pay), 2)


async def in_a_step(ctx, paid):
    async def pay():
        paid.append(5)

    async def check_out():
        await ctx.effect("pay", pay)

    await ctx.step("check out", check_out)


class Ledger:
    """Stands for the outside world, so it is no plain data of the handler."""

    count = 0

    def append(self, euros):
        Ledger.count += 1


@pytest.mark.parametrize(
    "handler", [with_the_handlers_client, with_an_event, with_a_quota, in_a_thread, with_a_time_limit, in_a_step]
)
def test_a_function_that_depends_on_its_handler_is_not_blamed(handler):
    agent = new_agent("shop")
    agent.quota("bank", 10, "1s")

    @agent.task("pay", retries=0, timeout=5)
    async def pay(ctx, _):
        await handler(ctx, Ledger())

    def scenario(bot):
        Ledger.count = 0
        assert (bot.submit("pay").state, Ledger.count) == ("done", 1)

    explore(agent, scenario, only="slow before effect pay")


def test_only_a_side_effect_can_be_slow():
    with pytest.raises(ConfigError, match=re.escape("as in 'slow before post room'")):
        explore(room_agent(), lambda bot: None, only="slow before step price")
