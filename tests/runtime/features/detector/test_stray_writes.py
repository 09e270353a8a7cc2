"""Without the detector, the log names a line that writes outside any step, and no other."""

import asyncio
import inspect
import sys
import urllib.request

import httpx
import pytest
from tests.agents import new_agent
from tests.scripted_server import ScriptedServer, json_response

from actonce import CallableSink, HttpSink
from actonce.features.detector import stray_writes
from actonce.testing import Harness


@pytest.fixture
def warnings_of(caplog):
    """Run a handler twice, with the URL of a server as its payload, and return the warnings."""

    def run(handler, hook=None):
        stray_writes.warn_once.cache_clear()
        with ScriptedServer(lambda request: json_response({})) as server:
            agent = new_agent("shop")
            agent.sink("http", HttpSink(server.url))
            agent.sink("function", CallableSink(lambda url, key: pay(url)))
            agent.task("job", retries=0)(handler)
            if hook is not None:
                agent.around(hook)
            with Harness(agent, sinks=agent.sinks) as bot:
                for _ in range(2):
                    bot.submit("job", server.url).result()
        return [message for message in caplog.messages if "outside any step" in message]

    return run


def pay(url):
    return httpx.post(url).json()


async def pay_async(url):
    async with httpx.AsyncClient() as client:
        return (await client.post(url)).json()


def posts(ctx, url):
    httpx.post(url)


def posts_with_urllib(ctx, url):
    urllib.request.urlopen(url, b"").close()


async def posts_in_a_helper(ctx, url):
    await pay_async(url)


@pytest.mark.parametrize(
    ("handler", "writer"), [(posts, posts), (posts_with_urllib, posts_with_urllib), (posts_in_a_helper, pay_async)]
)
def test_a_write_outside_steps_is_named_once(warnings_of, handler, writer):
    lines, first = inspect.getsourcelines(writer)
    [warning] = warnings_of(handler)
    assert f"test_stray_writes.py:{first + len(lines) - 1} sends a request" in warning
    assert "`ctx.effect`" in warning


async def uses_ctx(ctx, url):
    for function in (pay, pay_async):
        await ctx.step("read", function, url)
        await ctx.effect("pay", function, url)
    await ctx.step("thread", asyncio.to_thread, pay, url)
    await ctx.post("http", url)
    await ctx.post("function", url)


def uses_sync_ctx(ctx, url):
    for function in (pay, pay_async):
        ctx.step("read", function, url)
        ctx.effect("pay", function, url)
    ctx.post("function", url)


def only_reads(ctx, url):
    httpx.get(url)


def allows_it(ctx, url):
    httpx.post(url)  # replay: ok


@pytest.mark.parametrize("handler", [uses_ctx, uses_sync_ctx, only_reads, allows_it])
def test_a_correct_handler_gets_no_warning(warnings_of, handler):
    assert warnings_of(handler) == []


def test_a_hook_may_write(warnings_of):
    def audit(call):
        pay(call.payload)
        yield

    assert warnings_of(only_reads, audit) == []


def test_no_other_code_is_slowed_down(warnings_of):
    def job(ctx, url):
        assert sys.getprofile() is None
        assert sys.monitoring.get_events(stray_writes._tool_id()) == 0

    warnings_of(job)
