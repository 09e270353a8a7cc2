"""Two operators answer about one effect at two replicas, and each is told whether the answer counts."""

import asyncio
from itertools import permutations

import pytest
from tests.runtime.harness import dice, run
from tests.simulation.voters import Voters

from actonce import EffectFailed, SinkUnknown
from actonce.core.errors import WrongState
from actonce_crdt import pack_value

SEEDS = pytest.mark.seeds(quick=[1], slow=[2, 3, 4], soak=range(5, 40))
DELAY_S = 0.05
"""Of each link. Both answers are given within this time, so neither replica knows of the other one."""
ANSWERS = {"resend": ("resend", None), "skip": ("skip", None), "first": ("posted", "first"), "2nd": ("posted", "2nd")}
"""The outcome that the handler gets -> the answer and its result."""


async def pay(ctx, mesh):
    async def transfer():
        mesh.posts.append("transfer")
        if len(mesh.posts) == 1:
            raise TimeoutError
        return "resend"

    try:
        return await ctx.effect("transfer", transfer)
    except EffectFailed:
        return "skip"


async def confirmed_among(mesh, key, outcomes, seed):
    """Give these answers at two random replicas, and return those that are confirmed."""
    random = dice(seed, str(outcomes))
    mesh.network.delay_s = (DELAY_S, DELAY_S * 1.1)
    replies = [[], []]
    for outcome, name, told in zip(outcomes, random.sample("abc", 2), replies, strict=True):
        answer, result = ANSWERS.get(outcome, (outcome, None))
        mesh.engine(name).doubts.resolve(key, answer, told.append, result and pack_value(result))
        await asyncio.sleep(random.uniform(0, DELAY_S * 0.9))
    await mesh.sure(lambda: all(replies))
    assert await mesh.done()
    return [outcome for outcome, [told] in zip(outcomes, replies, strict=True) if not isinstance(told, WrongState)]


async def in_doubt(seed, guard="majority"):
    mesh = await Voters(pay, seed=seed, guard=guard, roster=tuple("abc")).open()
    task = mesh.begin()
    await mesh.sure(lambda: all(map(mesh.doubts, "abc")))
    return mesh, task, mesh.doubts("a")[0]


@SEEDS
@pytest.mark.parametrize("guard", ["majority", "available"])
@pytest.mark.parametrize("outcomes", list(permutations(ANSWERS, 2)), ids="-".join)
def test_only_the_answer_that_the_handler_gets_is_confirmed(outcomes, guard, seed):
    async def scenario():
        mesh, task, key = await in_doubt(seed, guard)
        confirmed = await confirmed_among(mesh, key, outcomes, seed)
        assert confirmed == [await mesh.result(task)]
        assert len(mesh.posts) == 1 + (confirmed == ["resend"])

    run(scenario)


@SEEDS
@pytest.mark.parametrize("outcome", ["resend", "skip", "first"])
def test_equal_answers_are_both_confirmed(outcome, seed):
    async def scenario():
        mesh, task, key = await in_doubt(seed)
        assert await confirmed_among(mesh, key, [outcome] * 2, seed) == [await mesh.result(task)] * 2

    run(scenario)


def test_the_reply_waits_for_an_answer_on_a_slow_disk():
    async def scenario():
        mesh, task, key = await in_doubt(1)
        mesh.nodes["a"].disk.sync_s = (0.5, 0.5)
        posted, skip = [], []
        mesh.engine("a").doubts.resolve(key, "posted", posted.append, pack_value("first"))
        mesh.engine("c").doubts.resolve(key, "skip", skip.append)
        await mesh.sure(lambda: posted and skip)
        assert (await mesh.result(task), posted, type(skip[0])) == ("first", ["posted"], WrongState)

    run(scenario)


@SEEDS
@pytest.mark.parametrize("outcomes", [("resend", "posted"), ("posted", "resend")], ids="-".join)
def test_a_skipped_post_is_either_resent_or_confirmed(outcomes, seed):
    """Its task has ended, so the resend is a task of its own."""

    async def handler(ctx, mesh):
        try:
            await ctx.post("out", "mail")
        except EffectFailed:
            return

    class Mesh(Voters):
        async def publish(self, body, key):
            self.posts.append(body)
            if len(self.posts) == 1:
                raise SinkUnknown("no answer")

    async def scenario():
        mesh = await Mesh(handler, seed=seed).open()
        mesh.begin()
        await mesh.sure(lambda: mesh.doubts("a"))
        [key] = mesh.doubts("a")
        mesh.engine("a").doubts.resolve(key, "skip", lambda word: None)
        assert await mesh.done()
        confirmed = await confirmed_among(mesh, key, outcomes, seed)
        assert confirmed == (["resend"] if len(mesh.posts) == 2 else ["posted"])

    run(scenario)
