"""How a replica leaves, whoever ends it, and whatever still runs."""

import asyncio
import contextlib
import dataclasses
import threading
from pathlib import Path
from typing import Any

import anyio.to_thread
import pytest
from tests.agents import new_agent
from tests.runtime.server.embedded import SOON, WAIT_S, Work, replica, sees

from actonce import LAN, CallableSink, Context, Handle, Replica
from actonce.core.errors import JournalFailed, ReplicaFailed
from actonce.core.values.payloads import pack_payload
from actonce.server.engine_thread import EngineThread

pytestmark = pytest.mark.anyio


async def test_another_task_ends_it_than_began_it(tmp_path: Path) -> None:
    """As in fixtures of pytest-asyncio."""
    one = replica(Work(), tmp_path)
    await asyncio.create_task(one.__aenter__())
    await asyncio.create_task(one.__aexit__(None, None, None))
    async with replica(Work(), tmp_path):
        """Its journal was let go."""


async def test_where_another_task_began_it_whoever_waits_hears_that_it_failed(tmp_path: Path) -> None:
    work = Work()
    one = replica(work, tmp_path)
    await asyncio.create_task(one.__aenter__())
    handle = await one.submit("waits", None)
    await work.begun.wait()
    waiting = asyncio.create_task(handle.result(WAIT_S))
    await asyncio.sleep(0)
    one._runner.engine(lambda: one._engine.fail(JournalFailed("disk full")))
    with pytest.raises(JournalFailed, match="disk full"):
        await waiting
    with pytest.raises(JournalFailed, match="disk full"):
        await one.submit("reply", 1)
    with pytest.raises(JournalFailed, match="disk full"):
        await one.__aexit__(None, None, None)
    with pytest.raises(JournalFailed, match="disk full"):
        await one.submit("reply", 1)


async def test_a_replica_that_failed_lets_go_of_all_where_nobody_ends_it(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """A hook of a framework may have begun it, and the program goes on."""
    one = replica(Work(), tmp_path)
    await asyncio.create_task(one.__aenter__())
    one._runner.engine(lambda: one._engine.fail(JournalFailed("disk full")))
    await asyncio.to_thread(one._thread._thread.join, WAIT_S)
    async with replica(Work(), tmp_path):
        """Its journal was let go."""
    assert "replica a failed: disk full" in caplog.text
    with pytest.raises(JournalFailed, match="disk full"):
        await one.__aexit__(None, None, None)


async def test_the_first_to_begin_ends_first(tmp_path: Path) -> None:
    work = Work()
    first = await replica(work, tmp_path).__aenter__()
    async with replica(work, tmp_path, "b", join=[first.address]) as second:
        await sees(second, lambda engine: engine.membership.act_until() > engine.world.now())
        await first.__aexit__(None, None, None)
        assert await (await second.submit("reply", 1)).result(WAIT_S) == {"posted": 1}


async def test_who_does_not_wait_until_it_has_left_gets_a_clean_end(tmp_path: Path) -> None:
    work = Work()
    first = await replica(work, tmp_path).__aenter__()
    await first.submit("waits", None)
    await work.begun.wait()
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(first.__aexit__(None, None, None), 0.1)
    async with replica(Work(), tmp_path):
        """Its journal was let go."""


async def test_a_start_that_is_called_off_at_once_ends(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run, go = EngineThread._run, threading.Event()

    def late(thread: EngineThread) -> None:
        assert go.wait(WAIT_S)
        run(thread)

    monkeypatch.setattr(EngineThread, "_run", late)
    starting = asyncio.create_task(replica(Work(), tmp_path).__aenter__())
    await asyncio.sleep(0)
    starting.cancel()
    await asyncio.sleep(0)
    go.set()
    await asyncio.wait([starting], timeout=WAIT_S)
    assert starting.cancelled()


async def test_leaving_does_not_wait_for_the_last_words_of_a_handler(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Nobody answers them any more."""
    monkeypatch.setattr("actonce.server.thread_runner.CANCEL_S", 0.05)
    work, begun, go = Work(), asyncio.Event(), asyncio.Event()

    @work.agent.task("polite", timeout=None)
    async def polite(ctx: Context, payload: Any) -> None:
        try:
            begun.set()
            await asyncio.Event().wait()
        finally:
            await ctx.post("room", "sorry, I stop")

    @work.agent.task("deaf", timeout=None)
    async def deaf(ctx: Context, payload: Any) -> None:
        while not go.is_set():
            with contextlib.suppress(asyncio.CancelledError):
                await go.wait()

    async with asyncio.timeout(WAIT_S):
        async with replica(work, tmp_path, settings=dataclasses.replace(SOON, drain_s=0.05)) as first:
            await first.submit("deaf", None)
            await first.submit("polite", None)
            await begun.wait()
    assert "did not end, though cancelled 3 times: 1" in caplog.text
    go.set()


async def test_it_needs_none_of_the_threads_of_its_program(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """They may all wait for it, as in plain endpoints of a web application."""
    monkeypatch.setattr(anyio.to_thread.current_default_thread_limiter(), "total_tokens", 1)
    work, loop, waits = Work(), asyncio.get_running_loop(), asyncio.Event()
    work.agent.sink("plain", CallableSink(lambda body, key: body, publish_timeout_s=WAIT_S / 2))

    @work.agent.task("post", retries=0)
    async def post(ctx: Context, payload: Any) -> Any:
        return await ctx.post("plain", payload)

    def result_of(handle: Handle) -> Any:
        loop.call_soon_threadsafe(waits.set)
        return asyncio.run_coroutine_threadsafe(handle.result(), loop).result()

    async with asyncio.timeout(WAIT_S):
        async with replica(work, tmp_path) as first:
            posted = await first.submit("post", "hi", delay=0.1)
            assert await anyio.to_thread.run_sync(result_of, posted) == "hi"
            waits.clear()
            never = asyncio.ensure_future(anyio.to_thread.run_sync(result_of, first.handle("post/never")))
            await waits.wait()
        with pytest.raises(ReplicaFailed):
            await never


async def test_leaving_waits_for_running_handlers(tmp_path: Path) -> None:
    work = Work()
    async with replica(work, tmp_path) as first:
        handle = await first.submit("waits", None, key="k")
        await asyncio.wait_for(work.begun.wait(), WAIT_S)
        asyncio.get_running_loop().call_soon(work.go.set)
    async with replica(Work(), tmp_path) as again:
        assert await again.handle(handle.id).result(WAIT_S) == "done"


async def test_a_replica_that_leaves_is_not_missed(tmp_path: Path) -> None:
    work = Work()
    async with replica(work, tmp_path) as first:
        async with replica(work, tmp_path, "b", join=[first.address]) as second:
            await sees(first, lambda engine: len(engine.membership.view.members) == 2)
            await second.settled()
        await sees(first, lambda engine: len(engine.membership.view.members) == 1)
        notes = await first.inspect(lambda engine: [text for _, text in engine.notes])
        assert any("b is gone" in text for text in notes)
        assert await (await first.submit("reply", 1)).result(WAIT_S) == {"posted": 1}


async def test_a_goodbye_between_two_links_is_repeated_on_the_second(tmp_path):
    def leave_without_a_link(engine):
        for session in list(engine.gossip.sessions.values()):
            session.link.close()
        engine.gossip.say_goodbye()

    work, patient = Work(), dataclasses.replace(SOON, grace_s=WAIT_S, drain_s=0.05)
    async with (
        replica(work, tmp_path, settings=patient) as first,
        replica(work, tmp_path, "b", join=[first.address], settings=patient) as second,
    ):
        await sees(first, lambda engine: len(engine.membership.view.members) == 2)
        await second.settled()
        await second.inspect(leave_without_a_link)
        await sees(first, lambda engine: any(text == "b is gone: it said goodbye" for _, text in engine.notes))


async def test_leaving_does_not_wait_for_another_attempt(tmp_path: Path) -> None:
    agent, begun, go = new_agent("kevin"), asyncio.Event(), asyncio.Event()

    @agent.task("fails")
    async def fails(ctx: Context, payload: Any) -> None:
        begun.set()
        await go.wait()
        raise ValueError("no")

    patient = dataclasses.replace(LAN, retry_wait_s=1e6, retry_wait_max_s=1e6, drain_s=2.0 * WAIT_S)
    async with asyncio.timeout(WAIT_S):
        async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True, settings=patient) as first:
            await first.submit("fails", None)
            await begun.wait()
            asyncio.get_running_loop().call_later(0.05, go.set)


async def test_a_replica_without_an_event_loop_keeps_no_tasks(tmp_path: Path) -> None:
    """As one that `asyncio.run(replica.__aenter__())` began in a program that is not async."""
    one, payload = replica(Work(), tmp_path), pack_payload("the payload", 1)
    await asyncio.to_thread(lambda: asyncio.run(one.__aenter__()))
    one._runner.engine(lambda: one._engine.inbox.submit("reply", payload, "k", lambda submitted: None))
    await asyncio.to_thread(one._thread._thread.join, WAIT_S)
    assert not one._thread._thread.is_alive()
