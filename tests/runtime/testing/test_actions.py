"""What a test does to a working agent: commands that meet a crash, actions at a point, erasure and export."""

import asyncio
from dataclasses import replace

import pytest
from tests.agents import new_agent

from actonce import LAN, CallableSink, ConfigError, ReplicaFailed, SinkUnknown
from actonce.testing import Harness


@pytest.fixture
def agent():
    agent = new_agent("bot")
    agent.sink("room", CallableSink(print, lookup=print))

    @agent.task("chat", conversation=lambda text: "ada", interrupt=lambda text: text == "stop")
    async def chat(ctx, text):
        await ctx.step("think", asyncio.sleep, 5)
        if text == "wait":
            return await ctx.wait_for("approval", returns=object)
        texts = [text, *await ctx.take_messages()]
        await ctx.post("room", texts)
        ctx.conversation.list("said").append(text)

    @agent.task("sync", conversation=lambda text: "ada")
    def sync(ctx, text):
        ctx.step("think", lambda: None)
        ctx.post("room", [text, *ctx.take_messages()])

    @agent.task("job")
    async def job(ctx, payload):
        await ctx.wait_for("approval", returns=object)

    async def hook(ctx, failure):
        await ctx.post("room", failure.cause)

    agent.on_failure("chat")(hook)
    agent.on_failure("job")(hook)
    return agent


def interrupt(bot):
    bot.submit("chat", "wait")
    assert bot.submit("chat", "stop").new


def cancel_and_retry(bot):
    first = bot.submit("job")
    first.cancel()
    bot.submit("job", after=[first]).retry(accept_differences=True)


def erase(bot):
    bot.submit("chat", "wait")
    bot.erase_conversation("chat", "ada")


@pytest.mark.parametrize("talk", [interrupt, cancel_and_retry, erase])
def test_a_command_counts_once_whichever_crash_it_meets(run_agent, agent, talk):
    def outcome(bot):
        talk(bot)
        return bot.posts(), [task.state for task in bot.tasks()]

    calm = run_agent(agent)
    expected = outcome(calm)
    for point in calm.points:
        bot = run_agent(agent)
        bot.crash(at=point)
        assert outcome(bot) == expected, point


@pytest.mark.parametrize("kind", ["chat", "sync"])
@pytest.mark.parametrize("moment", ["before", "during", "after"])
def test_a_message_comes_at_a_step(run_agent, agent, kind, moment):
    bot = run_agent(agent)
    bot.at(f"{moment} step think", lambda: bot.submit(kind, "two"))
    bot.at(f"{moment} step think", lambda: bot.submit(kind, "three"))
    bot.submit(kind, "one")
    assert bot.posts() == [["one", "two", "three"]]


@pytest.mark.parametrize("point", ["before step think", "during step think", "before post"])
def test_a_message_interrupts_a_turn(run_agent, agent, point):
    bot = run_agent(agent)
    bot.at(point, lambda: bot.submit("chat", "stop"))
    bot.submit("chat", "one")
    assert bot.posts() == ["interrupted", ["stop"]]


@pytest.mark.parametrize("crashes", [False, True])
def test_a_signal_comes_during_a_step(run_agent, agent, crashes):
    bot = run_agent(agent)
    bot.at("during step think", lambda: bot.task("chat/1").signal("approval", "yes"))
    if crashes:
        bot.crash(at="during step think")
    assert bot.submit("chat", "wait", key=1).result() == "yes"


def test_mistakes_with_an_action_fail_the_test(run_agent, agent):
    bot = run_agent(agent)
    for action in (None, asyncio.sleep):
        with pytest.raises(ConfigError, match="sync function"):
            bot.at("during step", action)
    bot.at("during step", lambda: bot.skip(1))
    with pytest.raises(ReplicaFailed, match="cannot skip time"):
        bot.submit("chat", "one")
    assert bot.tasks()[0].result() is None
    with pytest.raises(AssertionError, match="never came to"), Harness(agent) as bot:
        bot.at("during step", print)


def test_a_conversation_is_exported_and_erased(run_agent, agent):
    bot = run_agent(agent)
    large = "text " * 100_000
    task = bot.submit("chat", large)
    export = bot.export_conversation("chat", "ada")
    assert export["memory"]["said"]["value"] == [large]
    assert [one["task"] for one in export["tasks"]] == [task.id]
    bot.erase_conversation("chat", "ada")
    assert bot.export_conversation("chat", "ada") is None
    assert (task.state, bot.memory("said", conversation=("chat", "ada"))) == ("erased", None)


def test_an_erasure_at_any_point_leaves_nothing(run_agent, agent):
    calm = run_agent(agent)
    calm.submit("chat", "one")
    for point in calm.points:
        bot = run_agent(agent)
        bot.at(point, lambda bot=bot: bot.erase_conversation("chat", "ada"))
        assert bot.submit("chat", "one").state == "erased", point
        assert bot.export_conversation("chat", "ada") is None


@pytest.mark.parametrize("sleeps", [False, True])
def test_tasks_rest_behind_a_concurrency_limit(run_agent, agent, sleeps):
    @agent.task("report", concurrency=1)
    async def report(ctx, payload):
        reminder = asyncio.create_task(ctx.sleep("90d")) if sleeps else None
        await ctx.gather(await ctx.spawn("job", None))
        if reminder:
            reminder.cancel()

    bot = run_agent(agent)
    reports = [bot.submit("report"), bot.submit("report")]
    for index in (0, 1):
        bot.tasks("job")[index].signal("approval", True)
    assert [one.state for one in reports] == ["done", "done"]


def test_tasks_rest_behind_those_that_wait_for_an_operator(run_agent, agent):
    async def charge():
        raise SinkUnknown("no answer")

    @agent.task("pay")
    async def pay(ctx, payload):
        await ctx.effect("charge", charge)

    bot = run_agent(agent, settings=replace(LAN, slots=1))
    tasks = [bot.submit("pay") for _ in range(12)]
    for task in tasks:
        task.resolve("posted")
    assert {task.state for task in tasks} == {"done"}
