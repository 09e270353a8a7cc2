"""A sender dies while the bank works on its request. Judged by the bank's books and by the time to the result."""

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce import (
    CallableSink,
    ConfigError,
    Effect,
    EffectFailed,
    Failover,
    HttpSink,
    SinkRefused,
    idempotency_key,
)
from actonce.features.effects import pausing
from actonce_crdt import unpack_value

TIMEOUT_S = 12
TAKES_S = 0.5

each_mode = pytest.mark.parametrize("mode", ["pause", "reply"])
each_way = pytest.mark.parametrize(("mode", "via"), [("pause", "post"), ("pause", "effect")])


class DeclinedError(Exception):
    pass


class Bank(Lab):
    """It knows the keys of finished requests. An overlapping one `"waits"`, `"fails"` or `"acts"` again."""

    def __init__(self, mode, via, overlap, *, declared=True, lookup=False, window="24h", declines=False):
        super().__init__(self._agent, "abc")
        self.mode = mode
        self.via = via
        self.overlap = overlap
        self.window = window
        self.declines = declines
        self.options = {"dedupe_concurrent": declared, "lookup": self.find if lookup else None}
        self.senders = []
        self.charges = []
        self.failing_lookups = ()
        self.lookups = 0

    async def charge(self, sender, key):
        self.senders.append(sender)
        is_overlap = len(self.senders) > 1 and not self.charges
        if not self.declines and not self.charges and (not is_overlap or self.overlap == "acts"):
            self.loop.call_later(TAKES_S, self.charges.append, key)
        if not (is_overlap and self.overlap == "fails"):
            await anyio.sleep(TAKES_S)
        if not self.charges:
            raise SinkRefused("declined", permanent=True) if self.via == "post" else DeclinedError()
        return "paid"

    async def find(self, key):
        self.lookups += 1
        if self.lookups in self.failing_lookups:
            raise ConnectionResetError
        return "paid" if key in self.charges else None

    def _agent(self, world, feed):
        async def publish(body, key):
            return await self.charge(world.name, key)

        async def function():
            return await self.charge(world.name, idempotency_key())

        agent = new_agent("kevin")
        agent.sink(
            "bank",
            CallableSink(
                publish, dedupe_window_s=self.window, publish_timeout_s=TIMEOUT_S, lookup_lag_s=0, **self.options
            ),
        )
        agent.sinks["bank"].never_pauses = self.mode == "reply"
        effect = Effect(
            "charge", dedupe_window=self.window, timeout=TIMEOUT_S, lookup_lag=0, refusals=DeclinedError, **self.options
        )

        @agent.task("pay", retries=0)
        async def pay(ctx, payload):
            try:
                return await (ctx.post("bank", 40) if self.via == "post" else ctx.effect(effect, function))
            except DeclinedError, EffectFailed:
                return "declined"

        return agent


def after_a_kill(*arguments, failing_lookups=(), **options):
    """Return the result, the number of charges, and the seconds from the kill to the result."""

    async def scenario():
        bank = Bank(*arguments, **options)
        bank.failing_lookups = failing_lookups
        await bank.form()
        await bank.lapse(0.5)
        bank.put("pay")
        await bank.sure(lambda: bank.senders)
        bank.kill(bank.senders[0])
        killed_at = bank.loop.time()
        survivor = bank.live()[0]
        await bank.sure(lambda: survivor.ledger.task("pay/k").done is not None)
        wait_s = bank.loop.time() - killed_at
        await bank.lapse(TAKES_S)
        return unpack_value(survivor.ledger.task("pay/k").done.result), len(bank.charges), wait_s

    return run(scenario)


@each_way
@pytest.mark.parametrize("lookup", [False, True])
@pytest.mark.parametrize(("overlap", "limit_s"), [("waits", TAKES_S + 0.2), ("fails", 3)])
def test_a_declared_service_gets_the_resend_at_once(mode, via, lookup, overlap, limit_s):
    result, charges, wait_s = after_a_kill(mode, via, overlap, lookup=lookup)
    assert (result, charges) == ("paid", 1)
    assert wait_s < limit_s


def test_under_repeat_the_refusal_of_an_overlapping_resend_is_no_failure():
    assert after_a_kill("reply", "post", "fails")[:2] == ("paid", 1)


@each_way
def test_a_service_that_knows_only_finished_requests_acts_once(mode, via):
    assert after_a_kill(mode, via, "acts", declared=False)[:2] == ("paid", 1)


@each_mode
def test_a_resend_that_overlaps_without_the_declaration_is_caught(mode, bug_patch):
    bug_patch.setattr(pausing, "dedupes_concurrent", lambda sink: True)
    assert after_a_kill(mode, "post", "acts", declared=False)[1] == 2


@each_mode
def test_the_declaration_ends_with_the_window(mode):
    assert after_a_kill(mode, "post", "acts", lookup=True, window=TIMEOUT_S)[:2] == ("paid", 1)


@each_way
def test_a_lasting_refusal_still_reaches_the_handler(mode, via):
    result, charges, wait_s = after_a_kill(mode, via, "fails", lookup=True, declines=True)
    assert (result, charges) == ("declined", 0)
    assert wait_s < 1.25 * TIMEOUT_S + 2


@each_way
@pytest.mark.parametrize(("failing", "limit_s"), [((), 1.5), ((2,), 3.5)])
def test_a_lookup_is_repeated_during_the_wait(mode, via, failing, limit_s):
    result, charges, wait_s = after_a_kill(
        mode, via, "acts", declared=False, lookup=True, window=0, failing_lookups=failing
    )
    assert (result, charges) == ("paid", 1)
    assert wait_s < limit_s


@pytest.mark.parametrize(
    ("make", "first"), [(CallableSink, print), (HttpSink, "http://127.0.0.1:9"), (Effect, "charge")]
)
@pytest.mark.parametrize(("value", "error"), [(True, "needs dedupe_window"), ("false", "True or False")])
def test_a_wrong_declaration_is_refused(make, first, value, error):
    with pytest.raises(ConfigError, match=error):
        make(first, dedupe_concurrent=value)


def test_a_failover_declares_it_only_if_all_endpoints_do():
    declared = CallableSink(print, dedupe_window_s="1h", dedupe_concurrent=True)
    assert Failover(declared, declared, one_store=True).dedupe_concurrent
    assert not Failover(declared, CallableSink(print, dedupe_window_s="1h"), one_store=True).dedupe_concurrent
