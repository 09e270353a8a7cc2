"""A strict test names the lines that a replay would get wrong, and no others."""

# ruff: noqa: ASYNC240

import asyncio
import cProfile
import importlib
import io
import logging
import os
import pstats
import queue
import random
import secrets
import socket
import sqlite3
import subprocess
import sys
import tempfile
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, field
from datetime import date, datetime
from email.message import EmailMessage
from pathlib import Path
from xml.etree import ElementTree
from zoneinfo import ZoneInfo

import pytest
from tests.agents import new_agent

from actonce import Agent, CallableSink
from actonce.channels.merging import taking
from actonce.features.detector.attempt import watch_handlers
from actonce.testing import Harness

HERE = Path(__file__)
CACHE = {}


def agent_of(handler):
    agent = new_agent("shop")
    agent.task("job", retries=0)(handler)
    return agent


@pytest.fixture
def named(monkeypatch):
    """The detector's messages in a strict test of an agent or a handler, which goes on after each of them."""
    messages = []
    monkeypatch.setattr(
        "actonce.testing.harness.watch_handlers", lambda agent, _: watch_handlers(agent, messages.append)
    )

    def run(handler, payload=None, **options):
        messages.clear()
        with Harness(handler if isinstance(handler, Agent) else agent_of(handler), strict=True, **options) as bot:
            bot.submit("job", payload).result(within="1d")
        return list(messages)

    return run


def place_of(function, offset):
    return f"{HERE.name}:{function.__code__.co_firstlineno + offset}"


@dataclass
class Ticket:
    id: uuid.UUID = field(default_factory=uuid.uuid4)


def send():
    first, second = socket.socketpair()
    with first, second:
        first.sendall(b"hi")


def query():
    with closing(sqlite3.connect(":memory:")) as connection:
        connection.execute("select 1")


USES = {
    "uses the network": [send],
    "uses a database": [query],
    "uses a file": [
        lambda: HERE.read_text(),
        lambda: open(HERE).close(),
        lambda: HERE.exists(),
        lambda: os.listdir(HERE.parent),
        lambda: list(HERE.parent.iterdir()),
    ],
    "makes a temporary file": [
        lambda: tempfile.TemporaryDirectory().cleanup(),
    ],
    "starts a program": [lambda: subprocess.run(["true"], check=True)],
    "reads the clock": [
        lambda: time.time(),
        lambda: time.monotonic(),
        lambda: time.strftime("%Y"),
        lambda: datetime.now(),
        lambda: date.today(),
    ],
    "draws a random value": [
        lambda: random.choice("ab"),
        lambda: random.random(),
        lambda: uuid.uuid4(),
        lambda: secrets.token_hex(),
        lambda: Ticket(),
    ],
}


@pytest.mark.parametrize(("says", "use"), [(says, use) for says, uses in USES.items() for use in uses])
def test_a_use_is_named_outside_a_step_and_not_inside_one(named, says, use):
    async def outside(ctx, payload):
        use()

    def outside_sync(ctx, payload):
        use()

    async def inside(ctx, payload):
        await ctx.step("step", lambda: bool(use()))
        await ctx.effect("effect", lambda: bool(use()))

    def inside_sync(ctx, payload):
        ctx.step("step", lambda: bool(use()))

    for handler in (outside, outside_sync):
        [text] = named(handler)
        assert f"{place_of(handler, 1)} {says} outside a step" in text
    assert named(inside) == named(inside_sync) == []


async def get_price(item, *, currency):
    await asyncio.sleep(0)
    send()


def test_a_message_has_the_file_the_line_and_the_corrected_call(named):
    async def quote(ctx, item):
        await get_price(item, currency="eur")

    async def job(ctx, item):
        await quote(ctx, item)
        time.time()
        uuid.uuid4()
        HERE.read_bytes()

    def job_sync(ctx, payload):
        send()

    helper, clock, draw, direct = named(job, "tea")
    assert f"{place_of(quote, 1)} uses the network" in helper
    assert f"{place_of(send, 3)})" in helper
    assert "`await ctx.step(\"get_price\", get_price, item, currency='eur')`, or `ctx.effect`" in helper
    assert "`await ctx.now()`" in clock
    assert "`await ctx.uuid()`" in draw
    assert "Move `HERE.read_bytes()` into a function" in direct
    assert '`ctx.step("send", send)`' in named(job_sync)[0]


def test_the_tasks_and_pool_threads_of_a_handler_are_watched(named):
    async def job(ctx, payload):
        await asyncio.gather(get_price("tea", currency="eur"))
        await asyncio.wait_for(get_price("tea", currency="eur"), 5)
        await asyncio.to_thread(send)
        await asyncio.to_thread(HERE.read_text)

    def job_sync(ctx, payload):
        list(pool.map(lambda _: send(), "ab"))

    assert [place_of(job, n) in text for n, text in enumerate(named(job), 1)] == [True] * 4
    with ThreadPoolExecutor(1) as pool:
        pool.submit(int).result()
        [text] = named(job_sync)
    assert place_of(job_sync, 1) in text


def test_a_handler_that_a_channel_has_wrapped_is_watched(named):
    async def job(ctx, message):
        time.time()

    agent = new_agent("shop")
    agent.task("job", conversation=lambda message: "ada")(taking(job, merge=1, interrupt=None))
    assert len(named(agent, {"id": "1", "chat": "ada"})) == 1


def test_a_comment_silences_a_line_or_all_that_it_calls(named):
    def stamp():
        return time.time()  # replay: ok

    async def job(ctx, payload):
        stamp()
        await get_price(
            "tea",
            currency="eur",
        )  # replay: ok
        time.time()

    [text] = named(job)
    assert place_of(job, 6) in text


def test_a_line_is_named_once_for_all_rounds_and_replays(named):
    async def job(ctx, payload):
        for _ in range(2):
            time.time()
            await ctx.sleep(1)

    assert len(named(job)) == 1


# Who is told


async def stamp(ctx, payload):
    return time.time() > 0


def test_a_strict_test_fails():
    with Harness(agent_of(stamp), strict=True) as bot, pytest.raises(AssertionError, match="reads the clock"):
        bot.submit("job")


def test_only_a_strict_harness_watches_and_it_leaves_the_agent_alone(caplog):
    async def job(ctx, payload):
        return [time.time() > 0, sys.getprofile() is None]

    agent = agent_of(job)
    with Harness(agent, strict=True):
        pass
    with Harness(agent) as bot:
        assert (bot.submit("job").result(), caplog.text) == ([True, True], "")


# What is harmless


def test_logging_imports_hooks_and_sinks_are_not_named(named, tmp_path, monkeypatch):
    (tmp_path / "late_module.py").write_text("import time\nBEGAN = time.time()\nopen(__file__).close()")
    monkeypatch.syspath_prepend(tmp_path)

    class Remote(logging.Handler):
        def emit(self, record):
            send()

    log = logging.Logger("shop")
    log.addHandler(Remote())

    async def job(ctx, payload):
        log.info("begun", stack_info=True)
        importlib.import_module("late_module")
        await ctx.step("step", int)
        await ctx.post("out", "hi")

    agent = agent_of(job)
    agent.sink("out", CallableSink(print))

    @agent.around
    def timed(call):
        time.time()
        yield
        send()

    async def publish(body, key):
        send()

    assert named(agent, sinks={"out": CallableSink(publish)}) == []
    del sys.modules["late_module"]


def test_recorded_values_and_what_libraries_do_for_themselves_are_not_named(named):
    async def job(ctx, payload):
        (await ctx.random()).shuffle([1, 2, 3])
        now = await ctx.now()
        time.strftime("%Y", time.gmtime(now.timestamp()))
        now.astimezone(ZoneInfo.no_cache("UTC")).strftime("%Y")
        random.Random(7).random()
        HERE.resolve()
        tempfile.gettempdir()
        sqlite3.connect(":memory:").close()
        await asyncio.sleep(1)
        await asyncio.to_thread(sum, [1])

    assert named(job) == []


def test_a_task_that_a_client_starts_as_it_opens_is_not_named(named):
    class Session:
        async def __aenter__(self):
            self.writer = asyncio.create_task(get_price("tea", currency="eur"))

        async def __aexit__(self, *error):
            await self.writer

    async def job(ctx, payload):
        async with Session():
            await ctx.step("step", int)

    assert named(job) == []


# Changes by steps


def test_a_change_to_an_iterator_in_a_closure_is_named_with_the_corrected_call(named):
    def job(ctx, payload):
        pages = iter([1, 2])
        ctx.step("skip", lambda: next(pages))  # replay: ok
        ctx.step("page", lambda: next(pages))

    [text] = named(job)
    assert f"{place_of(job, 3)}: step 'page' changes `pages`" in text
    assert "return the new value as plain data: `pages = ctx.step('page', lambda: next(pages))`" in text


@pytest.mark.parametrize(
    ("make", "change"),
    [
        (io.StringIO, lambda one: one.write("hi")),
        (queue.Queue, lambda one: one.put(1)),
        (asyncio.Queue, lambda one: one.put_nowait(1)),
        (lambda: ElementTree.Element("a"), lambda one: one.set("b", "c")),
        (lambda: iter([1, 2]), next),
        (lambda: {"draws": random.Random(1)}, lambda one: one["draws"].random()),
        (lambda: CACHE.update(ada=[]) or CACHE["ada"], lambda one: one.append(1)),
    ],
    ids=["buffer", "queue", "async queue", "element", "iterator", "generator of numbers", "list in a global"],
)
def test_a_change_to_an_argument_that_the_recorder_leaves_alone_is_named(named, make, change):
    async def job(ctx, payload):
        value = make()
        await ctx.step("read", lambda one: None, value)
        await ctx.step("change", change, value)

    [text] = named(job)
    assert "step 'change' changes `value`" in text


def test_changes_that_a_replay_keeps_or_does_not_need_are_not_named(named):
    calls = []

    async def job(ctx, payload):
        items, mail, upload, cache = [], EmailMessage(), io.BytesIO(b"hi"), CACHE
        await ctx.step("add", items.append, 1)
        await ctx.step("write", mail.set_content, "hi")
        await ctx.step("read", upload.read)
        await ctx.step("in no variable", next, iter([1]))
        await ctx.step("outlives", lambda: [cache.update(n=len(items)), calls.append(1)])

    assert named(job) == []


def test_what_another_branch_changes_during_a_step_is_not_named(named):
    async def job(ctx, payload):
        done, order = [], {}

        async def work(seconds):
            await ctx.step(f"work {seconds}", lambda: asyncio.sleep(seconds, len(done)))
            done.append(seconds)

        await asyncio.gather(work(1), work(2))
        await asyncio.gather(ctx.step("a", lambda: asyncio.sleep(1, len(order))), ctx.step("b", order.update, a=1))

    assert named(job) == []


# Other tools


def test_a_trace_function_keeps_working(named):
    lines = []

    def trace(frame, event, argument):
        lines.append(event)
        return trace if frame.f_code is stamp.__code__ else lines.pop() and None

    outer = sys.gettrace()
    sys.settrace(trace)
    try:
        assert len(named(stamp)) == 1
        assert sys.gettrace() is trace
    finally:
        sys.settrace(outer)
    assert (lines, sys.getprofile()) == (["call", "line", "return"], None)


def test_a_profiler_keeps_working_and_files_are_still_named(named):
    async def job(ctx, payload):
        HERE.read_bytes()
        await ctx.sleep(1)
        place_of(job, 0)

    with cProfile.Profile() as profile:
        [text] = named(job)
    assert "uses a file" in text
    assert pstats.Stats(profile).get_stats_profile().func_profiles["place_of"].ncalls == "1"
