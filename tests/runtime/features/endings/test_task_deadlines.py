"""`deadline=` ends a task wherever it is, and leaves alone those that end in time."""

import asyncio
from datetime import timedelta

import pytest
from tests.agents import new_agent

from actonce import ConfigError, Effect, FileSink, TaskFailed
from actonce.facade.queries import Queries
from actonce.facade.status.steps import finish
from actonce.testing import Harness, explore


def on_call(handler, *, deadline="1h", **options):
    agent = new_agent("oncall")
    agent.sink("feed", FileSink("feed.jsonl"))
    agent.task("incident", deadline=deadline, **options)(handler)

    @agent.task("page")
    async def page(ctx, _):
        await ctx.wait_for("ack")

    @agent.on_failure("incident")
    async def give_up(ctx, failure):
        await ctx.post("feed", [failure.cause, *failure.messages, *(one.in_doubt for one in failure.effects)])

    return agent


async def waits(ctx, _):
    return await ctx.wait_for("ack")


def waits_in_a_thread(ctx, _):
    ctx.sleep("2h")


async def races(ctx, _):
    while True:
        await ctx.first(ack=ctx.wait_for("ack"), again=ctx.sleep("25m"))


async def gathers(ctx, _):
    await ctx.gather(await ctx.spawn("page", None))


async def meets_an_outage(ctx, _):
    raise ConnectionRefusedError


async def answers(ctx, _):
    return "answered"


@pytest.mark.parametrize("crashes", [False, True])
@pytest.mark.parametrize(
    ("handler", "terms"),
    [
        (waits, {}),
        (waits_in_a_thread, {}),
        (races, {}),
        (gathers, {}),
        (meets_an_outage, {}),
        (answers, {"delay": "2h"}),
        (answers, {"after": ["page/never"]}),
    ],
)
def test_a_task_ends_at_its_deadline(handler, terms, crashes):
    with Harness(on_call(handler, retry_for="1d")) as bot:
        task = bot.submit("incident", "db", **terms)
        bot.skip("59m")
        if crashes:
            bot.crash()
        assert task.state not in ("done", "failed", "cancelled")
        bot.skip("61s")
        assert {one.state for one in [task, *bot.tasks("page")]} == {"cancelled"}
        assert bot.posts("feed") == [["deadline", "db"]]
        with pytest.raises(TaskFailed, match="deadline"):
            task.result()
        assert "because its deadline had passed" in str(finish(Queries(bot._replica.engine).story(task.id)))


async def works(ctx, _):
    await ctx.step("work", asyncio.sleep, 20)
    await ctx.post("feed", "too late")


def test_a_running_task_is_stopped():
    with Harness(on_call(works, deadline=5)) as bot:
        bot.submit("incident", "db")
        bot.skip("1m")
        assert bot.posts("feed") == [["deadline", "db"]]


@pytest.mark.parametrize("obstacle", ["turn", "limit"])
def test_a_queued_task_ends_while_another_is_in_its_way(obstacle):
    """The task in the way has a later deadline, since it was retried."""
    options = {"turn": {"conversation": lambda _: "all"}, "limit": {"concurrency": 1}}.get(obstacle, {})

    async def incident(ctx, name):
        if ctx.attempt == 1:
            raise ValueError
        await ctx.step("work", asyncio.sleep, 9)

    agent = new_agent("oncall")
    agent.task("incident", deadline=10, retries=0, **options)(incident)
    with Harness(agent) as bot:
        first = bot.submit("incident", "first")
        queued = bot.submit("incident", "queued", delay=6)
        bot.skip(5)
        first.retry()
        assert (first.state, queued.state) == ("done", "cancelled")


def test_a_doubt_outlasts_the_deadline():
    async def pays(ctx, _):
        await ctx.effect(Effect("pay"), asyncio.sleep, 0)

    with Harness(on_call(pays)) as bot:
        bot.lose_answer("effect pay")
        task = bot.submit("incident", "db")
        bot.skip("2h")
        assert task.state == "cancelled"
        assert bot.posts("feed") == [["deadline", "db", True]]
        assert len(list(bot._replica.engine.doubts.open())) == 1
        task.resolve("posted")
        assert not list(bot._replica.engine.doubts.open())


def test_a_task_that_ends_in_time_or_for_another_reason_is_left_alone():
    with Harness(on_call(waits)) as bot:
        answered, cancelled = bot.submit("incident", "db"), bot.submit("incident", "web")
        other_kind = bot.submit("page")
        bot.skip("59m")
        answered.signal("ack", "mine")
        cancelled.cancel()
        bot.skip("1d")
        assert (answered.result(), other_kind.state) == ("mine", "held")
        assert bot.posts("feed") == [["cancelled", "web"]]


def test_a_retry_gets_the_whole_time_again():
    with Harness(on_call(waits)) as bot:
        task = bot.submit("incident", "db")
        bot.skip("3h")
        task.retry(accept_differences=True)
        bot.skip("59m")
        assert task.state == "held"
        bot.skip("2m")
        assert bot.posts("feed") == [["deadline", "db"]] * 2


@pytest.mark.parametrize(
    ("before", "after", "state"),
    [("1h", "3h", "held"), ("1h", None, "held"), ("3h", "10m", "cancelled"), (None, "1h", "cancelled")],
)
def test_a_deploy_changes_the_deadline_of_open_tasks(before, after, state):
    with Harness(on_call(waits, deadline=before)) as bot:
        task = bot.submit("incident", "db")
        bot.skip("30m")
        bot.deploy(on_call(waits, deadline=after))
        bot.skip("31m")
        assert task.state == state


def test_taken_messages_end_with_their_turn():
    async def takes(ctx, _):
        await ctx.take_messages()
        await ctx.wait_for("ack")

    with Harness(on_call(takes, conversation=lambda _: "all")) as bot:
        turns = [bot.submit("incident", name, run=False) for name in ("db", "web")]
        bot.skip("2h")
        assert [turn.state for turn in turns] == ["cancelled", "merged"]
        assert bot.posts("feed") == [["deadline", "db", "web"]]


@pytest.mark.parametrize("deadline", [0, -1, "soon", True, float("inf"), float("nan"), timedelta(0), [1]])
def test_a_bad_deadline_is_refused(deadline):
    with pytest.raises(ConfigError, match=r"deadline=.* is not a duration"):
        new_agent("oncall").task("incident", deadline=deadline)


@pytest.mark.slow
def test_explore_strikes_around_a_deadline():
    def scenario(bot):
        bot.submit("incident", "db")
        bot.skip("61m")
        assert bot.posts("feed") == [["deadline", "db"]]
        assert [page.state for page in bot.tasks("page")] == ["cancelled"]

    async def pages(ctx, _):
        await ctx.spawn("page", None)
        await ctx.sleep("10m")
        await ctx.wait_for("ack")

    trials = explore(on_call(pages), scenario, faults=["crash", "repair"]).trials
    assert {"crash before deadline incident", "crash after deadline incident"} <= set(trials)


def test_the_time_of_a_failover_fails_no_trial():
    async def posts(ctx, _):
        await ctx.post("feed", "on it")

    def scenario(bot):
        assert bot.submit("incident", "db").result() is None

    assert explore(on_call(posts, deadline=1), scenario, only="crash after post feed").takeovers == 1
