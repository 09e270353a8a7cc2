"""Replica a is cut off during a charge, and b settles it. What a has written arrives after that."""

import asyncio

import pytest
from tests.runtime.harness import run
from tests.simulation.voters import Voters

from actonce import Effect, EffectFailed, PayloadInvalid
from actonce.core.world import nothing
from actonce.features.effects import rounds
from actonce.features.effects.lookup_controls import MADE_UP_DIGITS
from actonce_crdt import Receipt, pack_value


async def pay(ctx, mesh, **options):
    async def charge():
        if mesh.runs != ["a"]:
            return "resent"
        mesh.isolate("a")
        await asyncio.sleep(0.3)
        return "late"

    try:
        return await ctx.effect(Effect("charge", timeout=1, **options), charge)
    except EffectFailed:
        return "given up"


def finding(result):
    return lambda key: None if MADE_UP_DIGITS in key else result


async def answer_doubt(mesh, answer, result=None):
    await mesh.sure(lambda: mesh.doubts("c"))
    mesh.engine("c").doubts.resolve(mesh.doubts("c")[0], answer, nothing, result and pack_value(result))


@pytest.mark.parametrize(
    ("options", "answer", "used"),
    [
        ({"lookup": finding("found")}, None, "found"),
        ({"lookup": finding("found" * 50_000)}, None, "found" * 50_000),
        ({"dedupe_window": "1d"}, None, "resent"),
        ({}, ("posted", "supplied"), "supplied"),
        ({}, ("posted",), "unknown"),
        ({}, ("skip",), "given up"),
    ],
    ids=["found", "large", "resent", "supplied", "posted", "skipped"],
)
def test_a_replay_gets_the_outcome_that_was_used(options, answer, used):
    async def handler(ctx, mesh):
        payment = await pay(ctx, mesh, **options)
        await ctx.post("out", "mail")
        await ctx.wait_for("packed")
        try:
            return payment == used
        except PayloadInvalid:
            return used == "unknown"

    async def scenario():
        mesh = await Voters(handler).open()
        task = mesh.begin()
        if answer:
            await answer_doubt(mesh, *answer)
        await mesh.sure(lambda: mesh.posts)
        await mesh.rejoin()
        evidence = mesh.engine("c").ledger.state.history(task)
        assert pack_value("late") in [one.receipt for one in evidence if isinstance(one, Receipt)]
        mesh.kill("b")
        mesh.signal("c", task, "packed")
        assert await mesh.result(task, "c") is True

    run(scenario)


def test_the_retry_of_a_task_that_lacked_the_receipt_gets_it():
    async def handler(ctx, mesh):
        return await pay(ctx, mesh)

    async def scenario():
        mesh = await Voters(handler).open()
        task = mesh.begin()
        await answer_doubt(mesh, "posted")
        assert "is unknown" in await mesh.result(task, "c")
        await mesh.rejoin()
        mesh.engine("c").commands.retry(task, nothing)
        assert await mesh.result(task, "c") == "late"

    run(scenario)


async def doubts_after_a_late_refusal():
    """The request of a is refused. That of b is not answered, and the user cancels."""
    charged = []

    async def handler(ctx, mesh):
        async def charge():
            if mesh.runs == ["a"]:
                mesh.isolate("a")
                await asyncio.sleep(1.5)
                raise ConnectionRefusedError
            charged.append(40)
            raise TimeoutError

        await ctx.effect(Effect("charge", dedupe_window="1d", dedupe_concurrent=True), charge)

    mesh = await Voters(handler).open()
    task = mesh.begin()
    await mesh.sure(lambda: charged)
    await mesh.cancel(task, "b")
    await mesh.rejoin()
    return len(mesh.doubts("a"))


async def doubts_after_a_late_resend(is_answered_early):
    """Replica a is cut off as it prepares a resend, which never leaves. An operator confirms the first request."""

    async def handler(ctx, mesh):
        async def charge():
            raise TimeoutError

        return await ctx.effect("charge", charge)

    mesh = await Voters(handler).open()
    task = mesh.begin()
    await mesh.sure(lambda: mesh.doubts("c"))
    mesh.isolate("a")
    mesh.engine("a").doubts.resolve(mesh.doubts("a")[0], "resend", nothing)
    await mesh.sure(lambda: is_answered_early or "b" in mesh.runs)
    await answer_doubt(mesh, "posted", "supplied")
    assert await mesh.result(task, "c") == "supplied"
    await mesh.rejoin()
    return len(mesh.doubts("a"))


STORIES = [
    ((doubts_after_a_late_refusal,), 1),
    ((doubts_after_a_late_resend, False), 0),
    ((doubts_after_a_late_resend, True), 0),
]


@pytest.mark.parametrize(("story", "doubts"), STORIES)
def test_a_late_entry_neither_hides_nor_reopens_a_doubt(story, doubts):
    assert run(*story) == doubts


@pytest.mark.parametrize(("story", "doubts"), STORIES)
def test_rounds_that_claims_share_are_caught(story, doubts, bug_patch):
    bug_patch.setattr(rounds, "ROUNDS_OF_A_CLAIM", 0)
    assert run(*story) != doubts
