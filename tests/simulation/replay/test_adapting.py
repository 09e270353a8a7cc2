"""`on_changed="adapt"` lets new steps run, and stops rather than act twice."""

import asyncio
import itertools
import re
import runpy

import pytest
from tests.simulation.replay.deploying import release
from tests.simulation.replay.outside import World

from actonce import Step, TaskFailed
from actonce.testing import Harness

HANDLER = """
async def job(ctx, payload):
    order = await ctx.step("load", note, "load")
    await ctx.effect("reserve", note, "reserve")
    draft = await ctx.step("draft", note, "draft")
    await ctx.post("out", f"Send {draft}?")
    if await ctx.wait_for("approval"):
        await ctx.effect("send", note, f"send {draft}")
"""
LOAD = '    order = await ctx.step("load", note, "load")\n'
calls = []


def note(what):
    calls.append(what)
    return what.upper()


@pytest.fixture
def world(monkeypatch):
    return World(monkeypatch)


@pytest.fixture
def deploy(tmp_path):
    """Edits the handler while a task waits, and says yes to each question. Returns what happened after the deploy."""

    def agent_of(text, policy):
        file = tmp_path / f"bot_{len(list(tmp_path.iterdir()))}.py"
        file.write_text(text)
        return release(runpy.run_path(str(file), {"note": note})["job"], on_changed=policy)

    def run(old, new, policy="adapt"):
        assert old in HANDLER
        with Harness(agent_of(HANDLER, policy)) as bot:
            task = bot.submit("job")
            bot.skip("1m")
            calls.clear()
            bot.deploy(agent_of(HANDLER.replace(old, new), policy))
            for _ in range(2):
                if task.state == "held":
                    task.signal("approval", True)
                    bot.skip("1m")
            return task.state, list(calls), bot.posts()[1:]

    return run


def test_an_added_step_runs_and_by_default_stops_the_task(deploy):
    added = f'{LOAD}    await ctx.step("moderate", note, "moderate")\n'
    assert deploy(LOAD, added) == ("done", ["moderate", "send DRAFT"], [])
    assert deploy(LOAD, added, "fail") == ("failed", [], [])


def test_a_step_may_be_added_after_one_whose_input_has_changed(deploy):
    edited = LOAD.replace('"load")', '"load all")') + '    await ctx.step("moderate", note, "moderate")\n'
    assert deploy(LOAD, edited) == ("done", ["moderate", "send DRAFT"], [])


def test_a_removed_step_is_left_out(deploy):
    assert deploy(LOAD, "") == ("done", ["send DRAFT"], [])


def test_a_renamed_step_runs_once_and_its_new_draft_is_asked_for(deploy):
    outcome = deploy('"draft", note, "draft"', '"write", note, "letter"')
    assert outcome == ("done", ["letter", "send LETTER"], ["Send LETTER?"])


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ('ctx.effect("reserve"', 'ctx.effect("hold"'),
        ('note, "reserve"', 'note, "reserve two"'),
        ('ctx.step("draft"', 'ctx.effect("draft"'),
        (LOAD, f'{LOAD}    await ctx.post("other", "Working")\n'),
        (LOAD, f'{LOAD}    await ctx.spawn("audit", 1)\n'),
        (LOAD, f'{LOAD}    await ctx.schedule("later", "audit", 1, every="1h")\n'),
        (LOAD, f'{LOAD}    await ctx.step("tell", lambda: ctx.post("other", "Working"))\n'),
    ],
    ids=["renamed effect", "other input", "step to effect", "post", "child", "schedule", "post in a new step"],
)
def test_an_action_before_a_recorded_one_stops_the_task(deploy, old, new, caplog):
    assert deploy(old, new) == ("failed", [], [])
    assert re.search("comes before|was made with other input|and this one does not", caplog.text)


# Steps that make a side effect


def pay_in_a_step(ctx, world, name, euros):
    async def checkout():
        await ctx.effect("pay", world.act, euros)

    return ctx.step(name, checkout)


@pytest.mark.parametrize("policy", ["fail", "adapt"])
@pytest.mark.parametrize("at", ["after effect pay", "during step book"])
@pytest.mark.parametrize("is_parallel", [False, True], ids=["alone", "in a branch"])
def test_a_step_that_a_setting_renames_does_not_pay_again(world, is_parallel, at, policy):
    """Neither the handler's file nor the version of the app shows this deploy."""

    def version(name, fee):
        async def pay(ctx):
            await pay_in_a_step(ctx, world, name, 300 + fee)

        async def job(ctx, payload):
            await (asyncio.gather(pay(ctx), ctx.step("look", int)) if is_parallel else pay(ctx))
            await ctx.step("book", int)

        return release(job, on_changed=policy)

    with Harness(version("buy", fee=0)) as bot:
        bot.deploy(version("checkout", fee=1), at=at)
        with pytest.raises(TaskFailed, match=r"StepsChanged: .*'buy'"):
            bot.submit("job").result(within="5m")
    assert world.done == ["300"]


async def in_parallel_branches(ctx, world, order):
    async def branch(user):
        await asyncio.sleep(order.index(user))
        await ctx.step("look", str, user)
        await pay_in_a_step(ctx, world, "buy", user)

    await asyncio.gather(branch("ann"), branch("bob"))


async def beside_the_main_flow(ctx, world, order):
    async def background():
        await asyncio.sleep(order.index("bob"))
        await pay_in_a_step(ctx, world, "renew", "bob")

    renewing = asyncio.create_task(background())
    await asyncio.sleep(order.index("ann"))
    await pay_in_a_step(ctx, world, "buy", "ann")
    await renewing


async def with_keys(ctx, world, order):
    for user in order:
        await pay_in_a_step(ctx, world, Step("buy", key=user), user)


async def with_a_retry_of_the_task(ctx, world, order):
    await pay_in_a_step(ctx, world, "buy", "ann")
    await ctx.step("check", lambda: 1 / (ctx.attempt - 1))
    await pay_in_a_step(ctx, world, "buy", "bob")


async def with_a_retry_of_the_step(ctx, world, order):
    async def checkout():
        await ctx.effect("pay", world.act, "ann")
        if world.fresh() == "code-1":
            raise ConnectionError
        await ctx.effect("pay", world.act, "bob")

    await ctx.step(Step("buy", retries=1), checkout)


async def with_a_step_that_only_a_replay_makes(ctx, world, order):
    if order[0] == "bob":
        await ctx.step("moderate", int)
    await pay_in_a_step(ctx, world, "buy", "ann")
    await pay_in_a_step(ctx, world, "renew", "bob")


@pytest.mark.parametrize("at", ["after effect pay", "after step buy", "before return job"])
@pytest.mark.parametrize(
    "work",
    [
        in_parallel_branches,
        beside_the_main_flow,
        with_keys,
        with_a_retry_of_the_task,
        with_a_retry_of_the_step,
        with_a_step_that_only_a_replay_makes,
    ],
)
def test_a_correct_program_that_pays_inside_steps_goes_on(world, work, at):
    """A replay serves the two users in the other order, if the program lets it."""
    orders = itertools.chain([["ann", "bob"]], itertools.repeat(["bob", "ann"]))

    async def job(ctx, payload):
        await work(ctx, world, next(orders))

    with Harness(release(job, on_changed="adapt")) as bot:
        bot.crash(at=at)
        bot.submit("job").result(within="5m")
    assert sorted(world.done) == ["ann", "bob"]
