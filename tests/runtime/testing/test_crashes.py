"""`actonce.testing` crashes and redeploys at the point that a test names."""

import asyncio
from collections import Counter

import pytest
from tests.agents import new_agent

from actonce import CallableSink, ConfigError, Effect, TaskFailed
from actonce.testing import Harness

POINTS = [
    *(f"{moment} step draft" for moment in ("before", "during", "after")),
    *(f"{moment} post room" for moment in ("before", "during", "after")),
    *(f"{moment} wait_for approval" for moment in ("before", "during", "after")),
    *(f"{moment} effect charge" for moment in ("before", "during", "after")),
    "before spawn ship",
    "after spawn ship",
    *(f"{moment} sleep" for moment in ("before", "during", "after")),
    *(f"{moment} post room#2" for moment in ("before", "during", "after")),
    "before return order",
]
CHARGE_KEY = "shop/order/test-1-000001/charge#0"


def shop(calls, style="async", *, version=1, can_lookup=True, **options):
    agent = new_agent("shop")
    agent.sink("room", CallableSink(lambda body, key: None, lookup=(lambda key: None) if can_lookup else None))
    charge = Effect("charge", lookup=lambda key: "charged" if calls["charge"] and key == CHARGE_KEY else None)

    def call(name):
        calls[name] += 1
        return f"{name} {version}"

    def charge_card():  # its input must not depend on the version
        calls["charge"] += 1

    async def in_loop(ctx, _):
        call("handler")
        with ctx.may_differ():  # `call` has captured the version, and the source shows no deploy
            draft = await ctx.step("draft", call, "draft")
        await ctx.post("room", draft)
        await ctx.wait_for("approval")
        await ctx.effect(charge, charge_card)
        await ctx.spawn("ship", None, delay="1h")
        await ctx.sleep("1d")
        with ctx.may_differ():
            await ctx.post("room", f"done {version}")
        ctx.memory.counter("orders").add(1)

    def in_thread(ctx, _):
        call("handler")
        with ctx.may_differ():
            draft = ctx.step("draft", call, "draft")
        ctx.post("room", draft)
        ctx.wait_for("approval")
        ctx.effect(charge, charge_card)
        ctx.spawn("ship", None, delay="1h")
        ctx.sleep("1d")
        with ctx.may_differ():
            ctx.post("room", f"done {version}")
        ctx.memory.counter("orders").add(1)

    agent.task("order", **options)(in_loop if style == "async" else in_thread)
    agent.task("ship")(lambda ctx, _: call("ship"))
    return agent


def order(bot):
    task = bot.submit("order")
    task.signal("approval", True)
    return task.result(within="2d")


@pytest.mark.parametrize("style", ["async", "sync"])
def test_a_run_lists_its_points(style):
    with Harness(shop(Counter(), style)) as bot:
        order(bot)
    assert [point for point in bot.points if point != "before return ship"] == POINTS


@pytest.mark.parametrize("style", ["async", "sync"])
@pytest.mark.parametrize("point", POINTS)
def test_a_deploy_at_each_point_repeats_only_an_unrecorded_step(style, point):
    old, new = Counter(), Counter()
    with Harness(shop(old, style)) as bot:
        agent = shop(new, style, version=2)
        if POINTS.index(point) > POINTS.index("before effect charge"):
            new["charge"] += 1  # the lookup finds the charge of the old code
        bot.deploy(agent, at=point)
        order(bot)
        assert (bot.memory("orders"), len(bot.tasks("ship"))) == (1, 1)
    index = POINTS.index(point)
    assert bot.posts() == [
        "draft 2" if index <= POINTS.index("during step draft") else "draft 1",
        "done 2" if index <= POINTS.index("before post room#2") else "done 1",
    ]
    assert (old["draft"], new["draft"]) == (index > 0, index < 2)
    assert (old["charge"], new["charge"]) == (index > POINTS.index("before effect charge"), 1)
    assert new["handler"] > 0


def test_a_post_in_doubt_is_not_sent_again_until_an_operator_says_so():
    with Harness(shop(Counter(), can_lookup=False)) as bot:
        bot.crash(at="during post room")
        task = bot.submit("order")
        with pytest.raises(AssertionError, match="an effect is in doubt"):
            task.result()
        assert bot.posts() == ["draft 1"]
        task.resolve("resend")
        assert bot.posts() == ["draft 1", "draft 1"]


def test_changed_steps_fail_a_waiting_task_after_a_deploy():
    changed = new_agent("shop")

    @changed.task("order")
    async def reordered(ctx, _):
        await ctx.step("other", lambda: 1)

    with Harness(shop(Counter())) as bot:
        task = bot.submit("order")
        bot.deploy(changed)
        with pytest.raises(TaskFailed, match="draft"):
            task.result()


def test_nothing_of_a_crashed_handler_acts_and_its_locks_are_free():
    agent = new_agent("bot")
    agent.sink("room", CallableSink(lambda body, key: None))
    lock = asyncio.Lock()
    calls = Counter()

    @agent.task("work")
    async def work(ctx, _):
        calls["runs"] += 1
        run = calls["runs"]
        async with lock:
            try:
                await ctx.step("one", lambda: 1)
            except Exception:
                calls["caught"] += 1
            finally:
                await ctx.post("room", run, key=run)

    with Harness(agent) as bot:
        bot.crash(at="after step")
        bot.submit("work").result()
    assert (bot.posts(), calls) == ([2], {"runs": 2})


def test_waits_in_branches_and_for_messages_have_points():
    agent = new_agent("bot")

    @agent.task("chat", conversation=lambda text: "ada")
    async def chat(ctx, _):
        await asyncio.gather(ctx.wait_for("ok:1"), ctx.sleep(60, name="nap"))
        await ctx.wait_for("ok:2")
        for _ in range(2):
            await ctx.next_message()

    with Harness(agent) as bot:
        task = bot.submit("chat")
        bot.crash()
        task.signal("ok:1")
        bot.skip("2m")
        task.signal("ok:2")
        bot.submit("chat")
        bot.submit("chat")
    waits = ("wait_for ok:1", "wait_for ok:2", "sleep nap", "next_message", "next_message#2")
    expected = [f"{moment} {wait}" for wait in waits for moment in ("before", "during", "after")]
    assert sorted(bot.points) == sorted([*expected, "before return chat"])


def test_a_point_that_never_comes_fails_the_test():
    bot = Harness(shop(Counter()))
    bot.crash(at="after step darft")
    bot.submit("order")
    with pytest.raises(AssertionError, match=r"(?s)never came to 'after step darft'.*after step draft"), bot:
        pass


@pytest.mark.parametrize("point", ["step draft", "during spawn ship", "after child", 3])
def test_an_invalid_point_is_refused(point):
    with Harness(shop(Counter())) as bot, pytest.raises(ConfigError, match="no crash point"):
        bot.crash(at=point)
