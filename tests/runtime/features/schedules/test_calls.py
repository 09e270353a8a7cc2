"""`ctx.schedule` as users meet it in the test harness: times, errors, limits and reruns."""

import asyncio
from datetime import datetime, timedelta
from itertools import count

import pytest
from tests.agents import new_agent
from tests.marks import require
from tests.runtime.features.schedules.reminders import HI, START, Reminder, attempt, harness

from actonce import Concurrency, Step, current_context
from actonce.testing import Harness


@pytest.mark.parametrize(
    ("timing", "times"),
    [
        ({"cron": "0 9 * * mon", "tz": "Europe/Berlin"}, ["10-19 07:00", "10-26 08:00"]),
        ({"cron": "30 2 25 10 *", "tz": "Europe/Berlin"}, ["10-25 00:30"]),
        ({"every": timedelta(days=7)}, ["10-21 12:00", "10-28 12:00"]),
        ({"at": "2026-10-20 09:00", "tz": "Asia/Tokyo"}, ["10-20 00:00"]),
        ({"at": datetime.fromisoformat("2026-10-20T09:00"), "tz": "+02:00"}, ["10-20 07:00"]),
        ({"at": "2026-10-20T09:00Z", "tz": "Asia/Tokyo"}, ["10-20 09:00"]),
        ({"at": datetime.fromisoformat("2026-10-27T09:00+02:00"), "tz": "Europe/Berlin"}, ["10-27 07:00"]),
        ({"at": START}, ["10-14 12:00"]),
    ],
)
def test_a_sync_handler_sets_a_reminder(timing, times):
    def chat(ctx, message):
        return ctx.schedule("x", "remind", HI, **timing) if message else ctx.schedules()

    with harness(chat) as test:
        test.submit("chat", "set")
        test.skip("15d")
        assert test.posts() == [f"{time} hi ada" for time in times]
        assert len(test.submit("chat").result()) == (0 if "at" in timing else 1)


@pytest.mark.parametrize(
    ("given", "advice"),
    [
        ({}, "exactly one of"),
        ({"every": "1h", "at": START}, "exactly one of"),
        ({"cron": "every monday"}, "write minute, hour, day"),
        ({"cron": "0 0 30 2 *"}, "cron line"),
        ({"cron": "0,5 0 9 * * *"}, "at least 60 s"),
        ({"cron": "0 9 * * *", "tz": "Berlin time"}, "such as 'Europe/Berlin'"),
        ({"every": "often"}, "write 30s"),
        ({"every": 5}, "at least 60 s"),
        ({"at": "tomorrow"}, "a time such as"),
        ({"at": True}, "a time such as"),
        ({"at": "2026-10-20 09:00"}, "needs a time zone"),
        ({"at": "2026-10-25 02:30", "tz": "Europe/Berlin"}, "give its offset"),
        ({"at": "2024-10-20T09:00Z"}, f"after {START}"),
        ({"every": "1h", "kind": "reminder"}, "chat, remind"),
        ({"every": "1h", "name": "a\nb"}, "one line of text"),
        ({"every": "1h", "missed": "never"}, "'skip', 'once' or 'all'"),
        ({"every": "1h", "payload": {"txt": "hi"}}, "text"),
        ({"every": "1h", "payload": Reminder("x" * 20_000)}, "shorten it"),
        ({"every": "1h", "name": "second"}, "limit of 1 schedules: delete one"),
    ],
)
def test_a_mistake_gets_advice_and_changes_nothing(given, advice):
    async def chat(ctx, message):
        before = await ctx.schedule("x", "remind", HI, every="1d")
        return await attempt(ctx, **given), await ctx.schedules() == [before]

    with harness(chat, conversation_schedules_max=1) as test:
        error, is_unchanged = test.submit("chat").result()
        assert advice in error
        assert is_unchanged


def test_a_chain_of_single_reminders_obeys_the_rate():
    async def chat(ctx, wait_s):
        at = await ctx.now() + timedelta(seconds=wait_s)
        return await attempt(ctx, kind="chat", payload=wait_s // 2, at=at)

    with harness(chat) as test:
        test.submit("chat", 160)
        test.skip("1h")
        assert ["too soon" in task.result() for task in test.tasks()] == [False, False, True]


@pytest.mark.parametrize(("overlap", "runs"), [("skip", 0), ("queue", 2)])
def test_occurrences_behind_a_waiting_turn_are_no_messages(overlap, runs):
    async def chat(ctx, message):
        await ctx.schedule("x", "remind", HI, every="1h", overlap=overlap)
        await ctx.sleep("200m")  # which they do not pass
        return await ctx.next_message()

    with harness(chat) as test:
        asking = test.submit("chat")
        test.skip("210m")
        test.submit("chat", "answer")
        assert (asking.result(), len(test.posts())) == ("answer", 1 + runs)


def test_occurrences_obey_a_concurrency_limit():
    agent = new_agent("reports")

    @agent.task("remind", concurrency=Concurrency(1, key=lambda payload: payload["user"]))
    async def remind(ctx, payload):
        await ctx.step("work", asyncio.sleep, 61)
        return (await ctx.now()).minute

    @agent.task("plan")
    async def plan(ctx, payload):
        for name in "ab":
            await attempt(ctx, name=name, payload={"user": "ada"}, at=START)
        return await attempt(ctx, payload={}, at=START)

    with Harness(agent, start=START) as test:
        assert "KeyError" in test.submit("plan").result()
        assert sorted(task.result() for task in test.tasks("remind")) == [1, 2]


def test_setting_the_same_again_does_not_restart_the_period():
    with harness(lambda ctx, message: ctx.schedule("x", "remind", HI, every="1h")) as test:
        first = test.submit("chat").result()
        test.skip("30m")
        assert test.submit("chat").result() == first


def test_a_retried_tool_and_a_skipped_node_leave_what_they_asked_last():
    hours = count(1)

    async def tool(ctx):
        every = next(hours)
        if every == 1:
            await attempt(ctx, at=0)
        due = await attempt(ctx, every=f"{every}h")
        if every == 1:
            raise OSError
        return due

    async def chat(ctx, message):
        due = await ctx.step(Step("tool", retries=1), tool, ctx)
        with ctx.skippable("a node"):
            await attempt(ctx, name="y", every=f"{ctx.attempt}d", key=ctx.attempt)
            assert ctx.attempt == 2
            return due, [row["when"] for row in await ctx.schedules()]

    with harness(chat) as test:
        assert test.submit("chat").result() == ["2026-10-14T14:00:00Z", ["every 7200 s", "every 172800 s"]]


@pytest.mark.slow
def test_a_node_of_a_graph_sets_a_reminder():
    graphs = require("langgraph.graph")
    durable = require("actonce.integrations.langgraph").durable

    async def node(state):
        ctx = current_context()
        await ctx.schedule("x", "remind", HI, every="1h", key="call-1")
        return {"messages": [("ai", row["when"]) for row in await ctx.schedules()]}

    graph = durable(graphs.StateGraph(graphs.MessagesState).add_node(node).add_edge(graphs.START, "node").compile())

    async def chat(ctx, message):
        return (await graph.ainvoke({"messages": []}))["messages"][-1].content

    with harness(chat) as test:
        assert test.submit("chat").result() == "every 3600 s"
        test.skip("90m")
        assert test.posts() == ["10-14 13:00 hi ada"]


def test_a_crash_at_any_point_gives_the_same_answers():
    async def chat(ctx, message):
        answers = [await ctx.schedules()]
        answers += await asyncio.gather(*(attempt(ctx, name=name, at="2026-10-14T13:00Z") for name in "ab"))
        answers.append(await attempt(ctx, at="2026-10-14T14:00Z"))
        answers.append(await ctx.unschedule("a"))
        answers.append(await attempt(ctx, at="2026-10-14T15:00Z"))
        await ctx.sleep("4h")
        return answers

    def outcome(point):
        with harness(chat, conversation_schedules_max=2) as test:
            if point:
                test.crash(at=point)
            task = test.submit("chat")
            test.skip("5h")
            return task.result(), len(test.posts()), test.points

    answers, posts, points = outcome(None)
    assert ("limit" in answers[3], answers[4], posts) == (True, True, 2)
    points = [point for point in points if "schedule" in point]
    assert points
    for point in points:
        assert outcome(point)[:2] == (answers, posts), point
