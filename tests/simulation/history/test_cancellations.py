"""A cancellation answers with the state in which its task ends, and its hook follows the task's last action."""

import asyncio
from dataclasses import replace

import pytest
from tests.runtime.harness import run
from tests.simulation.voters import Voters

from actonce import Effect
from actonce.core.settings import LAN
from actonce.engine.bulk import BulkAction, Ref
from actonce.engine.commands import Commands
from actonce.engine.queries import Queries


async def works_for_long(ctx, mesh):
    await ctx.post("out", "charge")
    await ctx.step("plan", asyncio.sleep, 25)


async def refund(ctx, failure):
    await ctx.post("out", "refund")


async def just_ending():
    """Return a mesh and a task that ends on a before any message can reach it."""
    ending = asyncio.Event()

    async def handler(ctx, mesh):
        ending.set()
        await asyncio.sleep(0.01)
        return "booked"

    mesh = await Voters(handler).open()
    mesh.network.delay_s = (0.02, 0.021)
    task = mesh.begin()
    await ending.wait()
    return mesh, task


def test_a_cancellation_that_comes_too_late_says_so():
    async def scenario():
        mesh, task = await just_ending()
        assert (await mesh.cancel(task, "b"), await mesh.result(task)) == ("done", "booked")

    run(scenario)


def test_a_bulk_cancellation_names_the_task_that_has_outrun_it():
    async def scenario():
        mesh, task = await just_ending()
        engine = mesh.engine("b")
        options = dict.fromkeys(("dry_run", "skip_continued", "accept_differences"), False)
        bulk = BulkAction(queries=Queries(engine), commands=Commands(engine), action="cancel", **options)
        bulk.apply(Ref(task=task, stamp=mesh.state(task).task.stamp, slot=None, cell=""))
        outrun = []
        bulk.when_decided(outrun.append)
        await mesh.sure(lambda: outrun)
        assert outrun == [{task}]

    run(scenario)


def test_the_answer_needs_no_worker_slot():
    async def scenario():
        mesh = await Voters(works_for_long, settings=replace(LAN, slots=1)).open()
        mesh.begin()
        await mesh.sure(lambda: mesh.posts)
        queued = mesh.begin()
        await mesh.sure(lambda: mesh.engine("b").ledger.task(queued).task)
        began = mesh.loop.time()
        assert await mesh.cancel(queued, "b") == "cancelled"
        assert mesh.loop.time() - began < 1

    run(scenario)


def test_the_hook_runs_if_the_holder_is_cut_off():
    async def scenario():
        mesh = await Voters(works_for_long, hook=refund).open()
        task = mesh.begin()
        await mesh.sure(lambda: mesh.posts)
        mesh.isolate("a")
        assert await mesh.cancel(task, "c") == "cancelled"
        await mesh.sure(lambda: mesh.posts == ["charge", "refund"])

    run(scenario)


def test_the_hook_runs_if_the_only_replica_with_the_code_is_draining():
    async def scenario():
        mesh = Voters(works_for_long, roster=tuple("abc"), hook=refund)
        mesh.nodes["c"].witness = True
        await mesh.open()
        task = mesh.begin()
        await mesh.sure(lambda: mesh.posts)
        await mesh.leave("b")
        draining = asyncio.create_task(mesh.leave("a"))
        await asyncio.sleep(0.5)
        assert await mesh.cancel(task, "c") == "cancelled"
        await draining
        mesh.start("a")
        await mesh.sure(lambda: mesh.posts == ["charge", "refund"])

    run(scenario)


@pytest.mark.parametrize("options", [{"timeout": 8}, {"timeout": 4, "lookup": lambda key: None, "lookup_lag": 4}])
def test_a_hook_on_another_replica_waits_for_the_recorded_timeout(options):
    async def handler(ctx, mesh):
        async def book():
            mesh.posts.append("asked")
            mesh.loop.call_later(7, mesh.posts.append, "booked")
            await asyncio.sleep(7)

        await ctx.effect(Effect("book", **options), book)

    async def scenario():
        mesh = await Voters(handler, hook=refund).open()
        task = mesh.begin()
        await mesh.sure(lambda: mesh.posts)
        mesh.kill("a")
        await mesh.cancel(task, "c")
        await mesh.sure(lambda: "refund" in mesh.posts, 9)
        assert mesh.posts == ["asked", "booked", "refund"]

    run(scenario)
