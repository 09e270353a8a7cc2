"""The simulated operator tells the truth about functions, and a run counts those that acted twice."""

import asyncio
from collections import Counter
from dataclasses import dataclass

import pytest
from tests.agents import new_agent

from actonce import Effect, EffectFailed, SinkRefused, idempotency_key
from actonce.core.values.unknown import UnknownResult
from actonce.features.effects.api import Post
from actonce.features.effects.pausing import PausingEffect
from actonce.sim.adopt import Adopted, work_of
from actonce.sim.operator import Operator
from actonce.sim.plan import Crash, Partition
from actonce.sim.run import Scenario, run_seed

CRASH = (Crash(0.9, "a", 0.1),)


@dataclass
class Receipt:
    order: str


class ClientReceipt:
    def to_dict(self):
        return {"order": 7}


class Declined(Exception):
    pass


class Bank:
    """It charges at the start of a call, which the crash interrupts."""

    def __init__(self):
        self.charges = Counter()
        self.refused = set()
        self.told = {}

    async def charge(self, ctx) -> Receipt:
        self.charges[ctx.task] += 1
        await asyncio.sleep(3)
        return Receipt(ctx.task)

    def run(self, function, effect="charge", *, plan=CRASH, seconds=1.0, **modes):
        agent = new_agent("shop", **modes)

        @agent.task("pay", example=40)
        async def pay(ctx, euros):
            try:
                self.told[ctx.task] = await ctx.effect(effect, function, ctx)
            except (EffectFailed, Declined) as error:
                self.told[ctx.task] = type(error)

        return run_seed(1, Scenario(seconds=seconds, tasks=9, work=work_of(agent, {})), Adopted(agent), plan)

    @property
    def repeats(self):
        return self.charges.total() - len(self.charges)


@pytest.fixture
def bank():
    return Bank()


def answers(found):
    return {answer for answer in ("posted", "resend", "skip") if found.sometimes[f"a person said {answer}"]}


def test_the_handler_gets_the_result_of_a_function_whose_replica_was_killed(bank):
    found = bank.run(bank.charge)
    assert (found.violations, found.doubled, bank.repeats, answers(found)) == ([], 0, 0, {"posted"})
    assert bank.told == {order: Receipt(order) for order in bank.charges}


@pytest.mark.parametrize(("result", "supplied"), [(ClientReceipt(), {"order": 7}), ("x" * 20_000, "unknown")], ids=type)
def test_a_result_is_supplied_as_far_as_an_operator_can(bank, result, supplied):
    async def charge(ctx):
        await bank.charge(ctx)
        return result

    found = bank.run(charge)
    assert (found.violations, bank.repeats, answers(found)) == ([], 0, {"posted"})
    results = ["unknown" if isinstance(told, UnknownResult) else told for told in bank.told.values()]
    assert supplied in results
    assert all(told in (result, supplied) for told in results)


def test_a_planted_operator_who_always_resends_is_caught(bank, bug_patch):
    bug_patch.setattr(Operator, "_check_function", lambda *_: ("resend", None))
    found = bank.run(bank.charge)
    assert found.doubled == bank.repeats > 0
    assert sum("performed by a" in text for text in found.violations) == bank.repeats


@pytest.mark.parametrize("refusal", [SinkRefused("busy"), ConnectionRefusedError(), Declined()], ids=repr)
def test_a_refused_call_is_resent(bank, refusal):
    async def charge(ctx):
        if idempotency_key() not in bank.refused:
            bank.refused.add(idempotency_key())
            await asyncio.sleep(1)
            raise refusal
        return await bank.charge(ctx)

    found = bank.run(charge, Effect("charge", atomic=True, refusals=(Declined,)))
    assert (found.violations, found.doubled, bank.repeats, answers(found)) == ([], 0, 0, {"resend"})


def test_a_function_that_was_cancelled_halfway_is_given_up(bank):
    found = bank.run(bank.charge, Effect("charge", timeout=1))
    assert (found.violations, bank.repeats, answers(found)) == ([], 0, {"skip"})
    assert set(bank.told.values()) == {EffectFailed}


@pytest.mark.slow
def test_a_function_that_hangs_in_its_dead_process_is_given_up(bank):
    async def charge(ctx):
        await bank.charge(ctx)
        await ctx.step("note", asyncio.sleep, 0)

    found = bank.run(charge)
    assert (found.violations, bank.repeats, answers(found)) == ([], 0, {"skip"})


def test_an_unknown_outcome_is_left_to_the_lookup(bank):
    async def charge(ctx):
        if ctx.task not in bank.refused:
            bank.refused.add(ctx.task)
            raise TimeoutError
        return await bank.charge(ctx)

    found = bank.run(charge, Effect("charge", lookup=lambda key: None, timeout=4), plan=())
    assert (found.violations, found.doubled, answers(found)) == ([], 0, set())
    assert len(bank.charges) == found.acknowledged


@pytest.mark.parametrize(
    ("options", "on_doubt"),
    [({"dedupe_window": "1h", "dedupe_concurrent": True}, "pause"), ({"dedupe_window": "1h", "timeout": 4}, "repeat")],
)
def test_a_resend_that_is_declared_safe_is_not_doubled(bank, options, on_doubt):
    found = bank.run(bank.charge, Effect("charge", **options), on_doubt=on_doubt)
    assert bank.repeats
    assert (found.violations, found.doubled) == ([], 0)


@pytest.mark.parametrize(("own", "of_agent"), [("repeat", "pause"), (None, "repeat")])
def test_a_repeat_that_the_policy_asks_for_is_only_counted(bank, own, of_agent):
    found = bank.run(bank.charge, Effect("charge", on_doubt=own), on_doubt=of_agent)
    assert (found.violations, answers(found)) == ([], set())
    assert found.doubled == bank.repeats > 0


@pytest.mark.parametrize("on_doubt", ["pause", "skip"])
def test_a_planted_repeat_under_another_policy_is_caught(bank, on_doubt, bug_patch):
    async def resend(post, doubt):
        return False

    for post_class in (Post, PausingEffect):
        bug_patch.setattr(post_class, "_is_settled", resend)
        bug_patch.setattr(post_class, "_is_refused_again", lambda *_: True)
    violations = bank.run(bank.charge, on_doubt=on_doubt).violations
    assert any("called by a" in text for text in violations)
    assert any("performed by a" in text for text in violations)


def test_a_repeat_after_a_wrong_lookup_is_counted(bank):
    found = bank.run(bank.charge, Effect("charge", lookup=lambda key: None, timeout=4), on_doubt="skip")
    assert found.violations == []
    assert found.doubled == bank.repeats > 0


@pytest.mark.slow
@pytest.mark.parametrize("guard", ["available", "majority"])
def test_a_long_partition_doubles_only_an_unguarded_function(bank, guard):
    found = bank.run(bank.charge, plan=(Partition(3.0, ("b",), 7.0),), seconds=10.0, guard=guard)
    assert (found.violations, found.doubled) == ([], bank.repeats)
    assert bool(found.doubled) == (guard == "available")
