"""Handlers as people write them: below decorators of their own, with tools in threads of their own."""

import asyncio
import functools
import logging
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce import CallableSink, Context, Replica, SyncContext
from actonce.core.errors import ReplicaFailed, TaskFailed

WAIT_S = 20


def timed(function: Callable[..., Any]) -> Callable[..., Any]:
    """An ordinary decorator, which knows nothing of coroutines."""

    @functools.wraps(function)
    def wrapper(*args: Any) -> Any:
        return function(*args)

    return wrapper


def cached(function: Callable[..., Any]) -> Callable[..., Any]:
    """One that has the answer, and no need to call anything."""

    @functools.wraps(function)
    def wrapper(*args: Any) -> Any:
        return "cached"

    return wrapper


@pytest.mark.parametrize(("decorator", "result"), [(timed, "said"), (cached, "cached")])
def test_an_async_handler_below_a_decorator(decorator: Callable[..., Any], result: str) -> None:
    agent = new_agent("kevin")

    @agent.task("echo")
    @decorator
    async def echo(ctx: Context, payload: Any) -> Any:
        return await ctx.step("own", str.lower, payload)

    async def scenario() -> tuple[bool, Any]:
        lab = Lab(agent)
        await lab.form()
        return await lab.outcome("echo", "SAID")

    assert run(scenario) == (True, result)


agent = new_agent("tools")
agent.sink("room", CallableSink(lambda body, key: [key, body]))


@agent.task("pool", retries=0)
def pool(ctx: SyncContext, key: str | None) -> Any:
    with ThreadPoolExecutor(1) as tools:
        return tools.submit(ctx.post, "room", "hello", key=key).result()


@agent.task("count", retries=0)
def count(ctx: SyncContext, calls: int) -> int:
    with ThreadPoolExecutor(4) as tools:
        list(tools.map(lambda _: ctx.memory.counter("calls").add(), range(calls)))
    return ctx.memory.counter("calls").value


@agent.task("mixed", retries=0)
def mixed(ctx: SyncContext, payload: Any) -> Any:
    async def tool() -> Any:
        return ctx.post("room", "hello")

    return ctx.step("tool", tool)


@agent.task("elsewhere", retries=0)
async def elsewhere(ctx: Context, payload: Any) -> Any:
    """As the tools of an agent framework whose `run_sync` has a loop of its own."""
    return await ctx.step("run", lambda: asyncio.run(ctx.post("room", "hello")))


@agent.task("step-elsewhere", retries=0)
async def step_elsewhere(ctx: Context, payload: Any) -> Any:
    await ctx.step("think", str, 1)
    with pytest.raises(ReplicaFailed, match="another event loop"):
        await asyncio.to_thread(asyncio.run, ctx.step("think", pytest.fail, "it ran on another loop"))
    return await ctx.step("think", str, 2)


@pytest.mark.anyio
async def test_a_plain_handler_may_post_from_the_threads_of_a_pool(tmp_path: Path) -> None:
    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as one:
        assert await (await one.submit("pool", "k", key="1")).result(WAIT_S) == ["tools/pool/1/k", "hello"]
        with pytest.raises(TaskFailed, match="needs a key in a thread that the handler started"):
            await (await one.submit("pool", None)).result(WAIT_S)
        with pytest.raises(TaskFailed, match="an async function needs an async handler"):
            await (await one.submit("mixed", None)).result(WAIT_S)


@pytest.mark.anyio
async def test_in_another_event_loop_a_handler_is_told_so_and_does_not_hang(tmp_path: Path) -> None:
    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as one:
        with pytest.raises(TaskFailed, match="another event loop than the replica's"):
            await (await one.submit("elsewhere", None)).result(WAIT_S)
        assert await (await one.submit("step-elsewhere", None)).result(WAIT_S) == "2"


@pytest.mark.anyio
async def test_what_the_threads_of_a_pool_write_to_memory_at_once_all_counts(tmp_path: Path) -> None:
    interval = sys.getswitchinterval()
    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as one:
        sys.setswitchinterval(1e-6)  # they meet in the middle of a write
        try:
            assert await (await one.submit("count", 1_000)).result(WAIT_S) == 1_000
        finally:
            sys.setswitchinterval(interval)


@pytest.mark.parametrize(("what", "why"), [("late", "timed out after 5 s"), ("cancelled", "awaits what was cancelled")])
def test_the_log_says_where_a_handler_was_cut_off(what: str, why: str, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.WARNING, logger="actonce.handlers")  # the simulator turns it down for its process
    agent = new_agent("kevin")

    @agent.task("ask", retries=0, timeout=5.0)
    async def ask(ctx: Context, payload: Any) -> None:
        answer = asyncio.get_running_loop().create_future()
        if payload == "cancelled":  # as by a client that was closed
            answer.cancel()
        await answer

    async def scenario() -> tuple[bool, Any]:
        lab = Lab(agent)
        await lab.form()
        return await lab.outcome("ask", what)

    assert not run(scenario)[0]
    assert f"task ask/k, attempt 1 {why}: Traceback" in caplog.text
    assert "in ask" in caplog.text
