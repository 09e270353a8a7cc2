"""A cancellation answers with the state in which its task ends, and its hook follows the task's last action."""

import asyncio
import json
from dataclasses import replace

import pytest
from tests.runtime.harness import run
from tests.simulation.voters import Voters

from actonce import Effect
from actonce.core.settings import LAN, LAPTOP
from actonce.facade.bulk import BulkAction, Ref
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.server.http.api import HttpApi, HttpRequest

SEEDS = pytest.mark.seeds(quick=[1], slow=[2, 3], soak=range(4, 20))
LATE_TAKEOVER = replace(LAPTOP, submit_timeout_s=4.0)
"""A command runs out of time before an absent replica's task is taken over."""


async def works_for_long(ctx, mesh):
    await ctx.post("out", "charge")
    await ctx.step("plan", asyncio.sleep, 25)


async def refund(ctx, failure):
    await ctx.post("out", "refund")


async def just_ending(**options):
    """Return a mesh and a task that ends on a before any message can reach it."""
    ending = asyncio.Event()

    async def handler(ctx, mesh):
        ending.set()
        await asyncio.sleep(0.01)
        return "booked"

    mesh = await Voters(handler, **options).open()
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
        row = bulk.apply(Ref(subject=task, stamp=mesh.state(task).task.stamp, slot=None, cell=""))
        decided = []
        bulk.when_decided(decided.append)
        await mesh.sure(lambda: decided)
        assert bulk.final(row) == row | {"task": task, "state": "skipped", "reason": "changed"}

    run(scenario)


async def post(mesh, path, body=None):
    headers = {"content-type": "application/json", "host": "localhost"}
    data = b"" if body is None else json.dumps(body).encode()
    response = await HttpApi(mesh.engine("b"))(HttpRequest("POST", path, {}, headers, data, True))
    return response.status, json.loads(response.body)


@SEEDS
@pytest.mark.parametrize(("cut_s", "state"), [(5.5, "done"), (20, "cancelled")])
def test_the_answer_waits_for_an_absent_holder_or_its_successor(cut_s, state, seed):
    async def scenario():
        mesh, task = await just_ending(settings=LAPTOP, seed=seed)
        mesh.isolate("a")
        mesh.loop.call_later(cut_s, mesh.heal)
        assert await post(mesh, f"/cancel/{task}") == (200, {"task": task, "state": state})
        await mesh.rejoin()
        assert mesh.state(task).done.ok == (state == "done")

    run(scenario)


@SEEDS
def test_the_answer_waits_for_a_proposal_on_a_slow_disk(seed):
    async def scenario():
        mesh, task = await just_ending(settings=LAPTOP, seed=seed)
        mesh.nodes["a"].disk.sync_s = (0.9, 0.9)
        assert (await mesh.cancel(task, "b"), await mesh.result(task)) == ("done", "booked")

    run(scenario)


@SEEDS
def test_an_ending_that_is_not_known_in_time_is_an_error(seed):
    async def scenario():
        mesh, task = await just_ending(settings=LATE_TAKEOVER, seed=seed)
        mesh.isolate("a")
        status, answer = await post(mesh, f"/cancel/{task}")
        assert (status, "ending is not known yet" in answer["error"]) == (503, True)
        mesh.heal()
        assert await post(mesh, f"/cancel/{task}") == (200, {"task": task, "state": "done"})

    run(scenario)


def test_a_bulk_cancellation_names_the_task_whose_ending_is_unknown():
    """The only other replica with the code has no free worker slot, so it cannot take the task over."""

    async def scenario():
        mesh = Voters(works_for_long, settings=replace(LAN, slots=1), roster=tuple("abc"))
        mesh.nodes["c"].witness = True
        await mesh.open()
        task = mesh.begin()
        await mesh.sure(lambda: mesh.runs == ["a"])
        mesh.submit("b", "job", None, "other")
        await mesh.sure(lambda: mesh.runs == ["a", "b"])
        mesh.isolate("a")
        mesh.submit("b", "job", None, "queued")
        await mesh.sure(lambda: mesh.engine("b").ledger.task("job/queued").task)
        refs = [Ref.of(mesh.state(name, "b"), "").encode() for name in (task, "job/queued")]
        _, rows = await post(mesh, "/bulk/cancel", {"refs": refs})
        assert [row["state"] for row in rows] == ["refused", "cancelled"]
        assert "ending is not known yet" in rows[0]["reason"]

    run(scenario)


def test_a_handler_waits_for_the_ending_without_its_worker_slot():
    """It has the only slot in which the outcome can be written."""
    victims = []

    async def handler(ctx, mesh):
        if not victims:
            return await ctx.step("plan", asyncio.sleep, 60)
        mesh.isolate("a")
        answer = await ctx.cancel(victims[0])
        return [answer, mesh.state(victims[0], "b").done is not None]

    async def scenario():
        mesh = Voters(handler, settings=replace(LAN, slots=1, submit_timeout_s=3.0), roster=tuple("abc"))
        mesh.nodes["c"].witness = True
        await mesh.open()
        victim = mesh.begin()
        await mesh.sure(lambda: mesh.runs)
        victims.append(victim)
        assert await mesh.outcome("job", key="other", name="b") == (True, ["cancelled", True])
        assert mesh.runs == ["a", "b"]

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
