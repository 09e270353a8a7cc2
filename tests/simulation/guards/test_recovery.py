"""After `roster recover`, the survivors repeat nothing that the lost majority did once it had given them up."""

import asyncio

import pytest
from tests.runtime.harness import run
from tests.simulation.voters import Voters

from actonce import NonRetryable
from actonce.core.world import nothing
from actonce.facade.commands import Commands

SEEDS = pytest.mark.seeds(quick=[1], slow=[2, 3], soak=range(4, 20))


def part(mesh, survivors):
    for survivor in survivors:
        for other in sorted(set(mesh.names) - set(survivors)):
            mesh.cut(survivor, other)
            mesh.cut(other, survivor)


async def recover(mesh, survivors):
    """Lose all other replicas once they have paid, and recover the roster at the last survivor."""
    await mesh.sure(lambda: mesh.posts)
    lost = sorted(set(mesh.names) - set(survivors))
    for name in lost:
        mesh.kill(name)
        mesh.drop_links(name)
    await mesh.sure(mesh.is_formed)
    Commands(mesh.engine(survivors[-1])).recover_roster(lost, nothing)


async def ends_after_an_answer(mesh, task, on):
    await mesh.sure(lambda: mesh.doubts(on) or len(mesh.posts) > 1)
    assert mesh.posts == ["charge"]
    mesh.engine(on).doubts.resolve(mesh.doubts(on)[0], "posted", nothing)
    assert (await mesh.result(task, on), mesh.posts) == ("paid", ["charge"])


@SEEDS
@pytest.mark.parametrize(
    ("names", "survivors"),
    [("abc", "c"), ("abc", "a"), ("abcde", "ab")],
    ids=["a bystander", "the holder", "the holder's peer"],
)
def test_an_open_task_is_held_back(names, survivors, seed):
    """Replica a holds the task. If it survives, it has an intent of its own, which it knows to be unsent."""

    async def handler(ctx, mesh):
        if len(mesh.runs) == 1:
            await asyncio.sleep(0.3)
            part(mesh, survivors)
        await ctx.post("out", "charge")
        return "paid"

    async def scenario():
        mesh = await Voters(handler, names, seed=seed).open()
        task = mesh.begin()
        await recover(mesh, survivors)
        await ends_after_an_answer(mesh, task, survivors[0])

    run(scenario)


@pytest.mark.parametrize("after_s", [0, 0.4, 0.8])
def test_an_action_is_held_back_although_its_attempt_has_failed(after_s):
    """The holder gives up waiting for the others, again and again. The recovery may come between two attempts."""

    async def handler(ctx, mesh):
        if len(mesh.runs) == 1:
            await asyncio.sleep(0.3)
            part(mesh, "a")
        async with asyncio.timeout(0.2):
            await ctx.post("out", "charge")
        return "paid"

    async def scenario():
        mesh = await Voters(handler).open()
        mesh.begin()
        await mesh.sure(lambda: mesh.posts)
        await asyncio.sleep(after_s)
        await recover(mesh, "a")
        await asyncio.sleep(10)
        assert mesh.posts == ["charge"]

    run(scenario)


@SEEDS
def test_a_dead_letter_that_the_others_have_retried_is_held_back(seed):
    async def handler(ctx, mesh):
        if len(mesh.runs) == 1:
            raise NonRetryable("a bug")
        await ctx.post("out", "charge")
        return "paid"

    async def scenario():
        mesh = await Voters(handler, seed=seed).open()
        task = mesh.begin()
        await mesh.result(task, "c")
        part(mesh, "c")
        mesh.engine("a").commands.retry(task, nothing)
        await recover(mesh, "c")
        mesh.engine("c").commands.retry(task, nothing)
        await ends_after_an_answer(mesh, task, "c")

    run(scenario)


def test_a_task_from_after_the_recovery_is_not_held_back():
    async def handler(ctx, mesh):
        return await ctx.post("out", "charge")

    async def scenario():
        mesh = await Voters(handler).open()
        await mesh.result(mesh.begin(), "c")
        await recover(mesh, "c")
        assert await mesh.outcome("job", key="later", name="c") == (True, "sent")

    run(scenario)
