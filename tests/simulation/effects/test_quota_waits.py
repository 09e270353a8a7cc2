"""A wait for a quota never leaves a doubt about a request that has not left."""

from contextlib import suppress

import pytest
from tests.agents import new_agent

from actonce import Effect, Replica, TaskFailed, idempotency_key
from actonce.features.effects.functions import FunctionEffects
from actonce.testing import Harness


def pages_after_a_restart(page):
    """Send two pages at one a minute, with a restart while the second waits. Return its state, and all pages."""
    agent, sent = new_agent("oncall"), {}
    agent.quota("pager", 1, "1m")

    async def send(text):
        sent[idempotency_key()] = text

    async def send_within_quota(ctx, text):
        async with ctx.quota("pager"):
            await send(text)

    async def handler(ctx, text):
        await page(ctx, text, send, send_within_quota)

    agent.task("page", retries=0)(handler)
    agent.task("later")(lambda ctx, _: ctx.step("mark", dict))
    with Harness(agent) as bot:
        bot.submit("page", "first").result()
        bot.crash(at="before step mark")
        second = bot.submit("page", "second", run=False)
        bot.submit("later", None, delay="10s", run=False)
        bot.skip("1h")
        return second.state, list(sent.values())


def inside(**options):
    return lambda ctx, text, _, send_within_quota: ctx.effect(Effect("page", **options), send_within_quota, ctx, text)


async def around(ctx, text, send, _):
    async with ctx.quota("pager"):
        await ctx.effect("page", send, text)


async def in_a_step(ctx, text, send, _):
    await ctx.step("page", lambda: around(ctx, text, send, None))


@pytest.mark.parametrize(
    "page",
    [around, in_a_step, inside(dedupe_window="1d", timeout="2m"), inside(on_doubt="repeat")],
    ids=["around", "in a step", "deduplicated", "repeated"],
)
def test_the_page_that_was_waiting_is_sent(page):
    assert pages_after_a_restart(page) == ("done", ["first", "second"])


@pytest.mark.parametrize("options", [{}, {"atomic": True}, {"on_doubt": "skip"}])
def test_a_wait_that_would_leave_a_doubt_is_refused_at_the_first_call(options):
    with pytest.raises(TaskFailed, match="Take the quota in a step"):
        pages_after_a_restart(inside(**options))


def test_a_wait_that_is_allowed_there_is_caught(bug_patch):
    bug_patch.setattr(FunctionEffects, "check_quota_wait", lambda *_: None)
    seen = None
    with suppress(TaskFailed):  # Without the bug, the wait is refused.
        seen = pages_after_a_restart(inside())
    assert seen == ("running", ["first"])


def page_in_thread(ctx, case):
    def send():
        with ctx.quota("pager", nowait=case == "no wait"):
            return "sent"

    try:
        return ctx.effect(Effect("page", atomic=False if case == "several requests" else None), send)
    except Exception:
        return "hidden"


elsewhere = new_agent("oncall")
elsewhere.quota("pager", 100, "1s")
elsewhere.task("thread", retries=0)(page_in_thread)
elsewhere.task("process", retries=0, executor="process")(page_in_thread)


@pytest.mark.slow
@pytest.mark.anyio
async def test_so_it_is_in_a_thread_and_in_a_worker_process(tmp_path):
    async with Replica(elsewhere, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        for kind in ("thread", "process"):
            assert await (await replica.submit(kind, "several requests")).result(30) == "sent"
            assert await (await replica.submit(kind, "no wait")).result(30) == "sent"
            with pytest.raises(TaskFailed, match="Take the quota in a step"):
                await (await replica.submit(kind, "one request")).result(30)
