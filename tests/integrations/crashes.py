"""Crashes a turn at each of its calls, on the virtual clock of `actonce.testing`."""

from collections import Counter
from datetime import UTC, datetime

from tests.agents import new_agent

import actonce
from actonce.testing import Harness

CALLS = Counter()
"""The models and tools of a test count themselves here."""

CRASH_POINTS = ("during step", "before return")
"""A day's wait for an approval reruns the handler too."""


def clock():
    """A time that differs in every rerun."""
    return datetime.now(UTC).isoformat(timespec="microseconds")


def agent_of(handler, *, retries=0):
    agent = new_agent("app", sinks={"room": actonce.CallableSink(print)})
    agent.task("turn", retries=retries)(handler)
    return agent


def approver(ctx):
    """Asks in the room, as that of a chat channel does."""

    def blocking(request):
        ctx.post("room", request.signal)
        return ctx.wait_for(request.signal)

    async def awaiting(request):
        await ctx.post("room", request.signal)
        return await ctx.wait_for(request.signal)

    return blocking if isinstance(ctx, actonce.SyncContext) else awaiting


def final_text(events):
    done = ""
    current = ""
    for event in events:
        if event["type"] == "delta":
            current += event["text"]
        elif event["type"] == "message":
            done += event["text"]
            current = ""
    return done + current


def turn(agent, history, crash_at=None, approved=()):
    """What a turn comes to, its calls, and its crash points. Questions are `approved` ahead, or else a day later."""
    CALLS.clear()
    with Harness(agent) as bot:
        if crash_at:
            bot.crash(at=crash_at)
        task = bot.submit("turn", None, key="1", conversation="ada", delay=1)
        for signal in approved:
            task.signal(signal, True)
        bot.skip(2)
        for signal in set(bot.posts()) - set(approved):
            bot.skip("1d")
            task.signal(signal, True)
        result = task.result()
        stored = len(bot.memory(history, conversation=("turn", "ada")) or ())
        return (result, final_text(task.events()), bot.posts(), stored), CALLS.copy(), bot.points


def crash_at_each_call(handler, *, history):
    """The outcome and the calls of an uninterrupted turn. A crash may repeat the call that it hits, and no other."""
    agent = agent_of(handler)
    expected, calls, points = turn(agent, history)
    for point in points:
        if point.startswith(CRASH_POINTS):
            outcome, made, _ = turn(agent, history, point, approved=expected[2])
            assert outcome == expected, point
            assert (made - calls).total() <= point.startswith("during step"), (point, made)
            assert made["pay"] == calls["pay"], point
    return expected, calls
