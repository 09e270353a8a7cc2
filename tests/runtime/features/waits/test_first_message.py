"""`ctx.first` with `ctx.next_message()`: each message belongs to exactly one turn."""

import asyncio
from dataclasses import dataclass

import pytest
from tests.agents import new_agent

from actonce import FileSink, TaskFailed
from actonce.facade.queries import Queries
from actonce.testing import Harness, explore


def on_call(handler):
    agent = new_agent("oncall")
    agent.sink("feed", FileSink("feed.jsonl"))
    agent.task("incident", conversation=lambda _: "db", retries=0)(handler)

    @agent.on_failure("incident")
    async def give_up(ctx, failure):
        await ctx.post("feed", failure.messages)

    return agent


async def collects(ctx, first):
    alerts = [first]
    while True:
        alerts += await ctx.take_messages()
        event, alert = await ctx.first(alert=ctx.next_message(), resolved=ctx.wait_for("resolved"))
        if event == "resolved":
            return alerts
        alerts.append(alert)
        await ctx.post("feed", f"also {alert}")


def two_incidents(bot):
    first = bot.submit("incident", 1, run=False)
    bot.submit("incident", 2)
    bot.skip("1m")
    bot.submit("incident", 3, run=False)
    bot.submit("incident", 4)
    first.signal("resolved")
    second = bot.submit("incident", 5)
    second.signal("resolved")
    assert (first.result(), second.result()) == ([1, 2, 3, 4], [5])


def test_alerts_go_to_the_open_task_or_start_one_whatever_crashes():
    with Harness(on_call(collects)) as bot:
        two_incidents(bot)
        points = bot.points
    assert "after first" in points
    for point in points:
        with Harness(on_call(collects), strict=True) as bot:
            bot.crash(point)
            two_incidents(bot)


@pytest.mark.slow
def test_explore_raises_no_false_alarm():
    assert explore(on_call(collects), two_incidents, sample=12).takeovers


def test_a_message_that_loses_runs_as_the_next_turn():
    async def incident(ctx, number):
        await ctx.sleep("1m")
        return await ctx.first(alert=ctx.next_message(), resolved=ctx.wait_for("resolved"), quiet=ctx.sleep("1h"))

    with Harness(on_call(incident)) as bot:
        first = bot.submit("incident", 1)
        first.signal("resolved", "ann")
        second = bot.submit("incident", 2)
        bot.skip("2h")
        assert (first.result(), second.result()) == (["resolved", "ann"], ["quiet", None])


def test_a_message_from_before_the_latest_post_is_skipped():
    async def incident(ctx, number):
        await ctx.sleep("1m")
        await ctx.post("feed", number)
        return await ctx.first(alert=ctx.next_message(), quiet=ctx.sleep("1h"))

    with Harness(on_call(incident)) as bot:
        first, second = bot.submit("incident", 1), bot.submit("incident", 2)
        bot.skip("2m")
        bot.submit("incident", 3)
        assert (first.result(), second.result(within="2h")) == (["alert", 3], ["quiet", None])


def test_the_hook_gets_the_messages_and_no_other_winner():
    with Harness(on_call(collects)) as bot:
        first = bot.submit("incident", 1)
        bot.submit("incident", 2)
        first.cancel()
        assert bot.posts("feed")[-1] == [1, 2]

    async def fails(ctx, _):
        await ctx.first(alert=ctx.next_message(), ack=ctx.wait_for("ack"))
        await ctx.first(alert=ctx.next_message(), nothing=ctx.gather())
        raise ValueError

    with Harness(on_call(fails)) as bot:
        bot.submit("incident", 1).signal("ack")
        assert bot.posts("feed") == [[1]]


@dataclass
class Alert:
    number: int


def test_a_message_races_an_approval_and_has_its_type():
    async def incident(ctx, first: Alert):
        await ctx.post("feed", "Restart it?")
        event, value = await ctx.first(alert=ctx.next_message(), approval=ctx.wait_for("approval"))
        return value.number if event == "alert" else value

    with Harness(on_call(incident)) as bot:
        first = bot.submit("incident", Alert(1))
        bot.skip("1h")
        bot.submit("incident", Alert(2))
        second = bot.submit("incident", Alert(3))
        second.signal("approval", True)
        assert (first.result(), second.result()) == (2, True)


def test_a_deploy_may_add_the_wait_for_a_message():
    async def old(ctx, _):
        await ctx.post("feed", "open")
        return await ctx.first(resolved=ctx.wait_for("resolved"))

    async def new(ctx, _):
        await ctx.post("feed", "open")
        return await ctx.first(resolved=ctx.wait_for("resolved"), alert=ctx.next_message())

    with Harness(on_call(old)) as bot:
        first = bot.submit("incident", 1)
        bot.deploy(on_call(new))
        bot.submit("incident", 2)
        assert first.result() == ["alert", 2]


def test_a_race_without_a_message_lets_a_branch_take_messages():
    async def incident(ctx, _):
        async def take():
            await ctx.sleep(5)
            return await ctx.take_messages()

        _, taken = await asyncio.gather(ctx.first(ack=ctx.wait_for("ack"), late=ctx.sleep("1m")), take())
        return taken

    with Harness(on_call(incident)) as bot:
        first = bot.submit("incident", 1)
        bot.submit("incident", 2)
        assert first.result(within="1h") == [2]


def test_a_chat_shows_the_question():
    async def asks(ctx, _):
        ctx.emit("Which size?")
        return await ctx.first(size=ctx.next_message(), late=ctx.sleep("1h"))

    agent = new_agent("shop")
    agent.chat("reply")
    agent.task("reply", conversation=lambda message: message["chat"])(asks)
    with Harness(agent, strict=True) as bot:
        turn = bot.submit("reply", {"chat": "ada", "text": "a shirt"})
        bot.skip("1m")
        assert "Which size?" in str(Queries(bot._replica.engine).chat_turn(turn.id).pending)
        bot.submit("reply", {"chat": "ada", "text": "large"})
        assert turn.result() == ["size", {"chat": "ada", "text": "large"}]


def test_two_waits_for_a_message_are_refused():
    async def incident(ctx, _):
        await ctx.first(one=ctx.next_message(), two=ctx.next_message(anyone=True))

    with Harness(on_call(incident)) as bot, pytest.raises(TaskFailed, match="two waits for the same"):
        bot.submit("incident", 1).result()
