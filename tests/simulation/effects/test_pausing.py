"""Pausing, against a bank that acts and then fails. Judged by the bank's books and by what handlers saw."""

import asyncio
import math
from contextlib import suppress
from dataclasses import dataclass

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce import CallableSink, Effect, EffectFailed, SinkRefused, Step, idempotency_key
from actonce.core.errors import PayloadTooLarge, WrongState
from actonce.features.effects.doubts import error_of
from actonce.features.effects.pauses import Pauses
from actonce_crdt import pack_value, unpack_value


class DeclinedError(Exception):
    pass


@dataclass
class Payment:
    id: int


class Bank(Lab):
    """Each request takes the next of `faults`. `program(ctx, act)` is the handler, and `act()` charges once."""

    def __init__(self, program, *faults, names="a", via="effect", lookup=False, window=0, takes_s=0.1, lag_s=0):
        super().__init__(self._agent, list(names))
        self.program, self.faults, self.via = program, list(faults), via
        self.has_lookup, self.window, self.takes_s, self.lag_s = lookup, window, takes_s, lag_s
        self.charges, self.requests, self.told = [], [], []
        self.visible = {}
        self.returns = None
        self.is_down = False

    async def charge(self, body, key):
        self.requests.append(key)
        fault = self.faults.pop(0) if self.faults else None
        await anyio.sleep(self.takes_s)
        if isinstance(fault, Exception):
            raise fault
        if not (self.window and key in self.charges):
            self.charges.append(key)
            self.visible[key] = self.loop.time() + self.lag_s
        if fault == "hang":
            await anyio.sleep_forever()
        if fault == "lost":
            raise ConnectionResetError("the bank hung up")
        return 7

    async def find(self, key):
        await anyio.sleep(self.takes_s)
        if self.is_down:
            raise ConnectionRefusedError
        return 7 if self.visible.get(key, math.inf) <= self.loop.time() else []

    def _agent(self, world, feed):
        agent = new_agent("kevin")
        lookup = self.find if self.has_lookup else None
        sink = CallableSink(
            self.charge, lookup=lookup, dedupe_window_s=self.window, publish_timeout_s=3, lookup_lag_s=self.lag_s
        )
        agent.sink("bank", sink)
        options = Effect(
            "charge",
            lookup=lookup,
            dedupe_window=self.window,
            timeout=3,
            lookup_lag=self.lag_s,
            refusals=DeclinedError,
            returns=self.returns,
        )
        charge = self.charge

        async def function(euros):
            return await charge(euros, idempotency_key())

        @agent.task("pay", retries=1)
        async def pay(ctx, payload):
            def act(euros=40):
                return ctx.post("bank", euros) if self.via == "post" else ctx.effect(options, function, euros)

            return await self.program(ctx, act, self.told)

        return agent

    async def begin(self):
        await self.form()
        await self.lapse(3 if len(self.names) > 1 else 0)
        self.put("pay")

    def doubts(self):
        return [one.key for one in self.live()[0].doubts.open() if one.waits == "person"]

    def answer(self, answer, result=None):
        packed = None if result is None else pack_value(result)
        self.live()[-1].doubts.resolve(self.doubts()[0], answer, lambda word: None, packed)

    async def result(self):
        await self.sure(lambda: self.live()[0].ledger.task("pay/k").done is not None, 120)
        return unpack_value(self.live()[0].ledger.task("pay/k").done.result)


def retrying(attempt):
    async def program(ctx, act, told):
        for _ in range(3):
            try:
                return await attempt(ctx, act)
            except (DeclinedError, EffectFailed) as error:
                return type(error).__name__
            except Exception as error:
                told.append(error)
        return "failed"

    return program


@retrying
async def bare(ctx, act):
    return await act()


@retrying
async def wait_for(ctx, act):
    return await asyncio.wait_for(act(), 0.5)


@retrying
async def timeout(ctx, act):
    async with asyncio.timeout(0.5):
        return await act()


@retrying
async def fail_after(ctx, act):
    with anyio.fail_after(0.5):
        return await act()


@retrying
async def in_step(ctx, act):
    return await ctx.step(Step("tool", timeout=0.5), lambda: act())


async def play(program, *faults, **options):
    bank = Bank(program, *faults, **options)
    await bank.begin()
    return await bank.result(), len(bank.charges), bank.told, bank.doubts()


both_ways = pytest.mark.parametrize("via", ["post", "effect"])
timers = pytest.mark.parametrize(
    "program", [wait_for, timeout, fail_after, in_step], ids=["wait_for", "timeout", "anyio", "step"]
)


@both_ways
@pytest.mark.parametrize("fault", ["lost", "hang", KeyError("before it acted")], ids=str)
@pytest.mark.parametrize("help_", [{"lookup": True}, {"lookup": True, "lag_s": 8}, {"window": 600}], ids=str)
def test_a_service_that_can_tell_needs_no_person(via, fault, help_):
    assert run(lambda: play(bare, fault, via=via, **help_)) == (7, 1, [], [])


@both_ways
@timers
def test_a_call_outlasts_the_timer_around_it(via, program):
    assert run(lambda: play(program, via=via, takes_s=2)) == (7, 1, [], [])


@timers
@pytest.mark.parametrize("fault", ["lost", KeyError()], ids=["done", "absent"])
def test_a_lookup_that_is_slower_than_the_timer_still_settles(program, fault):
    assert run(lambda: play(program, fault, lookup=True, takes_s=2)) == (7, 1, [], [])


@timers
def test_a_refusal_that_comes_after_the_timer_reaches_the_replay(program):
    assert run(lambda: play(program, DeclinedError(), takes_s=2)) == ("DeclinedError", 0, [], [])


def test_planted_a_cancellation_that_reaches_the_program_charges_again(bug_patch):
    for name in ("unload", "cancelled"):
        bug_patch.setattr(Pauses, name, lambda *args: None)
    assert run(lambda: play(timeout, takes_s=2))[1] == 3


@both_ways
def test_a_connection_that_is_refused_is_tried_again(via):
    assert run(lambda: play(bare, ConnectionRefusedError(), via=via)) == (7, 1, [], [])


def test_a_timer_may_end_an_action_that_has_not_happened():
    result, charges, told, doubts = run(lambda: play(timeout, SinkRefused("busy", retry_after_s=5)))
    assert (result, charges, list(map(type, told)), doubts) == (7, 1, [TimeoutError], [])


@pytest.mark.parametrize("refusal", [SinkRefused("busy", retry_after_s=5), SinkRefused("no", permanent=True)], ids=str)
def test_a_step_that_is_replayed_does_not_make_the_action_that_it_has_replaced(refusal):
    async def with_fallback(act):
        try:
            return await asyncio.wait_for(act(40), 0.5)
        except EffectFailed if refusal.permanent else TimeoutError:  # noqa: B030
            return await act(41)

    def program(ctx, act, told):
        return ctx.step("tool", with_fallback, act)

    assert run(lambda: play(program, refusal, "lost", lookup=True, lag_s=3)) == (7, 1, [], [])


def test_a_handler_that_cancels_its_action_in_every_replay_ends():
    async def race(ctx, act, told):
        action = asyncio.create_task(act())
        await anyio.sleep(0 if told else 0.5)
        told.append("cancels")
        action.cancel()
        with suppress(asyncio.CancelledError):
            await action
        return "over"

    assert run(lambda: play(race, via="post", takes_s=2))[1] == 1


@both_ways
def test_one_doubt_puts_no_parallel_action_in_doubt(via):
    async def scenario():
        bank = Bank(lambda ctx, act, told: asyncio.gather(*map(act, range(5))), "lost", via=via)
        await bank.begin()
        await bank.lapse(5)
        assert len(bank.doubts()) == 1
        bank.answer("posted", 7)
        assert (await bank.result(), len(bank.charges)) == ([7] * 5, 5)

    run(scenario)


@pytest.mark.promise("a person resolves it if it is in doubt")
@pytest.mark.parametrize(
    ("via", "answer", "result", "charges"),
    [
        ("post", ["posted", 9], 9, 1),
        ("post", ["skip"], "EffectFailed", 1),
        ("effect", ["posted", 9], 9, 1),
        ("effect", ["skip"], "EffectFailed", 1),
        ("effect", ["resend"], 7, 2),
    ],
)
def test_a_pause_survives_a_takeover_and_an_operator_ends_it(via, answer, result, charges):
    async def scenario():
        bank = Bank(wait_for, "lost", via=via, names="abc")
        await bank.begin()
        await bank.sure(bank.doubts)
        await bank.lapse(1)
        (owner,) = [one for one in bank.live() if one.executor.has("pay/k")]
        assert not owner.executor.running
        bank.kill(owner.me.name)
        await bank.lapse(5)
        assert "the bank hung up" in error_of(bank.live()[0].ledger, bank.doubts()[0])
        bank.answer(*answer)
        assert (await bank.result(), len(bank.charges), bank.told) == (result, charges, [])

    run(scenario)


def test_a_bad_result_loses_nothing():
    async def scenario():
        bank = Bank(bare, "lost")
        bank.returns = Payment
        await bank.begin()
        await bank.sure(bank.doubts)
        with pytest.raises(WrongState):
            bank.answer("skip", 9)
        with pytest.raises(PayloadTooLarge):
            bank.answer("posted", "x" * 20_000)
        bank.answer("posted", "nine")
        await bank.lapse(2)
        assert "the supplied result was not taken" in error_of(bank.engine("a").ledger, bank.doubts()[0])
        bank.answer("posted", {"id": 9})
        assert (await bank.result(), bank.told) == ({"id": 9}, [])

    run(scenario)


def test_a_refused_resend_is_no_failure_and_none_is_made_after_the_window():
    async def scenario():
        bank = Bank(bare, "lost", *[DeclinedError()] * 50, window=20)
        await bank.begin()
        await bank.lapse(20)
        requests = len(bank.requests)
        await bank.lapse(20)
        assert 1 < requests == len(bank.requests)
        assert (len(bank.doubts()), bank.state("pay/k").done) == (1, None)

    run(scenario)


def test_an_uncaught_refusal_is_no_doubt_and_only_an_operator_repeats_it():
    async def scenario():
        bank = Bank(lambda ctx, act, told: act(), DeclinedError())
        await bank.begin()
        assert "DeclinedError" in await bank.result()
        assert (len(bank.requests), bank.doubts()) == (1, [])
        bank.engine("a").commands.retry("pay/k", lambda state: None)
        await bank.lapse(3)
        assert (await bank.result(), len(bank.charges)) == (7, 1)

    run(scenario)


@pytest.mark.parametrize(("via", "restarts"), [("effect", False), ("post", True)])
@pytest.mark.parametrize(("fault", "charges"), [("lost", 1), (KeyError(), 0)])
def test_the_doubt_of_a_stopped_task_is_looked_up_and_never_resent(via, restarts, fault, charges):
    async def scenario():
        bank = Bank(bare, fault, via=via, lookup=True)
        bank.is_down = True
        await bank.begin()
        await bank.sure(bank.doubts)
        (key,) = bank.doubts()
        bank.cancel("a", "pay/k")
        await bank.result()
        await bank.lapse(2)
        if restarts:
            bank.restart("a")
        await bank.lapse(2)
        assert bank.doubts()
        bank.is_down = False
        await bank.lapse(15)
        assert (bank.doubts(), len(bank.charges)) == ([], charges)
        assert (bank.engine("a").ledger.tasks.effect(key).receipt is not None) == bool(charges)
        assert not bank.engine("a").services.for_effects.progress

    run(scenario)


@both_ways
def test_a_call_that_is_under_way_at_a_stop_gets_its_receipt(via):
    async def scenario():
        bank = Bank(bare, via=via, takes_s=2)
        await bank.begin()
        await bank.sure(lambda: bank.requests)
        bank.cancel("a", "pay/k")
        await bank.lapse(4)
        assert (bank.state("pay/k").done.how, bank.doubts(), len(bank.charges)) == ("cancelled", [], 1)

    run(scenario)
