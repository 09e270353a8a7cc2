"""A handler's thread does not outlive the harness. It would run after the test has removed its mocks and folders."""

import asyncio
import threading

import pytest
from tests.agents import new_agent

from actonce.features.waits.api import HandlerStopped
from actonce.testing import Harness
from actonce.testing.threads import ThreadCalls

STARTS = {"step": lambda ctx, work: ctx.step("work", work), "to_thread": lambda ctx, work: asyncio.to_thread(work)}


def abandon(work, start, bot_does=lambda bot: None):
    """Run a task that ends while its thread is in `work`."""
    agent = new_agent("bot")

    @agent.task("hurry")
    async def hurry(ctx, _):
        loop = asyncio.get_running_loop()
        began = asyncio.Event()

        def in_thread():
            loop.call_soon_threadsafe(began.set)
            work()

        branch = asyncio.ensure_future(start(ctx, in_thread))
        await began.wait()
        branch.cancel()

    with Harness(agent) as bot:
        bot.submit("hurry").result()
        bot_does(bot)


@pytest.mark.parametrize("restarts", [0, 1])
@pytest.mark.parametrize("start", STARTS)
def test_the_harness_closes_after_an_abandoned_thread(start, restarts, monkeypatch):
    monkeypatch.setattr("actonce.testing.threads.CLOSE_S", 60)
    may_end = threading.Event()
    ended = []

    def end_soon(bot):
        for _ in range(restarts):
            bot.crash()
        threading.Timer(0.2, may_end.set).start()

    abandon(lambda: ended.append(may_end.wait(60)), STARTS[start], end_soon)
    assert ended == [True]


@pytest.mark.parametrize("start", STARTS)
def test_a_thread_that_hangs_does_not_hang_the_test(start, monkeypatch):
    monkeypatch.setattr("actonce.testing.threads.CLOSE_S", 0.01)
    may_end = threading.Event()
    ended = []
    abandon(lambda: ended.append(may_end.wait(60)), STARTS[start])
    assert ended == []
    may_end.set()


def test_a_thread_that_starts_late_calls_nothing():
    calls = ThreadCalls()
    calls.close()
    with pytest.raises(HandlerStopped):
        calls.run(pytest.fail, "it was called")
