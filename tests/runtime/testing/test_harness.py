"""`actonce.testing` runs ordinary handlers: tasks, time, posts, memory and failures."""

import asyncio
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from itertools import pairwise
from unittest import mock

import anyio
import httpx
import pytest
from tests.agents import new_agent
from tests.plugins import harness_start
from tests.scripted_server import Response, ScriptedServer

from actonce import (
    CallableSink,
    ConfigError,
    FileSink,
    KeyReused,
    PayloadInvalid,
    ReplicaFailed,
    SinkRefused,
    Step,
    TaskFailed,
    UnknownKind,
    WaitTimeout,
)
from actonce.core.settings import EAGER_ARCHIVE
from actonce.engine.engine import Engine
from actonce.testing import Harness, harness

START = datetime(2030, 1, 7, 8, tzinfo=UTC)


@pytest.fixture
def run():
    with ExitStack() as stack:
        yield lambda agent, **options: stack.enter_context(Harness(agent, start=START, **options))


@pytest.fixture
def agent():
    def never(body, key):
        raise AssertionError("the agent's own sink was called")

    agent = new_agent("bot")
    agent.sink("room", CallableSink(never))
    return agent


def work_for(seconds):
    threading.Event().wait(seconds)


@pytest.fixture(params=["async", "sync"])
def refunds(request, agent):
    async def in_loop(ctx, order):
        await ctx.post("room", f"Refund {await ctx.step('amount', lambda: order * 2)}?")
        try:
            return await ctx.wait_for("approval", timeout="2d", returns=object)
        except WaitTimeout:
            await ctx.post("room", "Expired")

    def in_thread(ctx, order):
        ctx.post("room", f"Refund {ctx.step('amount', lambda: order * 2)}?")
        try:
            return ctx.wait_for("approval", timeout="2d", returns=object)
        except WaitTimeout:
            ctx.post("room", "Expired")

    agent.task("refund")(in_loop if request.param == "async" else in_thread)
    return agent


def test_a_signal_ends_a_wait(run, refunds):
    bot = run(refunds)
    task = bot.submit("refund", 20, key=7)
    assert (task.id, task.new, task.state, bot.posts()) == ("refund/7", True, "held", ["Refund 40?"])
    assert not bot.submit("refund", 20, key=7).new
    assert task.signal("approval", "yes")
    assert (task.state, task.result(), bot.posts("room")) == ("done", "yes", ["Refund 40?"])
    assert bot.now - START < timedelta(seconds=1)


def test_dormant_tasks_are_listed_and_wake_on_time(run, refunds):
    bot = run(refunds, settings=replace(EAGER_ARCHIVE, compact_after_entries=1))
    answered, ignored = bot.submit("refund", 1), bot.submit("refund", 2)
    delayed = bot.submit("refund", 3, delay="1d")
    bot.skip("1m")
    while len(bot._replica.engine.ledger.dormant) < 3:
        assert bot.now - START < timedelta(hours=1)
        bot.submit("refund", 0).signal("approval", "so that the log is compacted")
        bot.skip("1m")
    bot.crash()
    assert {task.id for task in bot.tasks() if task.state == "held"} == {answered.id, ignored.id, delayed.id}
    answered.signal("approval", "yes")
    assert answered.result() == "yes"
    bot.skip("2d12h")
    assert bot.posts()[-2:] == ["Refund 6?", "Expired"]
    assert [round((post.at - START).total_seconds()) for post in bot.sent[-2:]] == [86_400, 172_800]


@pytest.mark.parametrize("delay_s", [1, 59, 60, 3600, 86_400, 40 * 86_400])
def test_a_delayed_task_and_its_delayed_child_start_on_time_within_a_longer_skip(delay_s):
    agent = new_agent("shop")
    starts = []

    @agent.task("remind")
    async def remind(ctx, is_first):
        starts.append(await ctx.now())
        if is_first:
            await ctx.spawn("remind", False, delay=delay_s)

    with Harness(agent, start="2030-01-01T00:00:00+00:00") as bot:
        starts.append(bot.now)
        bot.submit("remind", True, delay=delay_s)
        bot.skip(5 * delay_s)
    gaps_s = [(later - earlier).total_seconds() for earlier, later in pairwise(starts)]
    assert gaps_s == pytest.approx([delay_s, delay_s], abs=1)


def test_two_days_take_few_ticks_and_end_on_time(run, refunds):
    bot = run(refunds)
    task = bot.submit("refund", 20)
    with mock.patch.object(Engine, "_tick", autospec=True, side_effect=Engine._tick) as tick:
        bot.skip("1d23h59m59s")
        assert task.state == "held"
        bot.skip("1s")
    assert 5 < tick.call_count < 100
    first, second = bot.sent
    assert (second.body, second.key) == ("Expired", f"bot/{task.id}/#2")
    assert abs(second.at - first.at - timedelta(days=2)) < timedelta(seconds=0.2)


@pytest.mark.anyio
async def test_it_works_in_an_async_test(run, refunds):
    task = run(refunds).submit("refund", 1)
    task.signal("approval", 5)
    assert task.result() == 5


def test_a_task_that_has_not_ended_says_what_it_waits_for(run, refunds):
    @refunds.task("parent")
    async def parent(ctx, _):
        return await ctx.gather(await ctx.spawn("refund", 1))

    bot = run(refunds)
    task = bot.submit("parent", key=1)
    (child,) = bot.tasks("refund")
    with pytest.raises(AssertionError) as raised:
        task.result()
    assert f"parent/1: waits for {child.id}\n{child.id}: waits for signal 'approval' until 2030-01-09" in str(
        raised.value
    )
    assert task.result(within="30d") == [None]
    assert bot.now - START < timedelta(days=2, seconds=2)


def test_each_deadline_of_a_skip_comes_at_its_own_time(run, agent):
    @agent.task("remind")
    async def remind(ctx, _):
        for _ in range(3):
            await ctx.sleep("5h")
            await ctx.post("room", (await ctx.now()).strftime("%H:%M:%S"))

    @agent.task("late")
    async def late(ctx, _):
        await ctx.post("room", "late")

    bot = run(agent)
    bot.submit("remind")
    bot.submit("late", delay="11h")
    bot.skip("1d")
    assert bot.posts() == ["13:00:00", "18:00:00", "late", "23:00:00"]


def test_a_result_outlives_a_skip_beyond_the_retention(run, refunds):
    bot = run(refunds)
    task = bot.submit("refund", 1)
    task.signal("approval", "yes")
    bot.skip("60d")
    assert task.result() == "yes"


def test_a_task_sleeps_through_the_retention_while_an_idle_conversation_is_deleted(run, agent):
    @agent.task("chat", conversation=lambda text: "ada", conversation_idle="3d")
    async def chat(ctx, text):
        ctx.conversation["last"] = text

    @agent.task("renew")
    async def renew(ctx, _):
        await ctx.post("room", "Welcome")
        await ctx.sleep("90d")
        await ctx.post("room", "Renewed")

    bot = run(agent)
    bot.submit("chat", "hello")
    task = bot.submit("renew")
    bot.skip("2d23h")
    assert bot.memory("last", conversation=("chat", "ada")) == "hello"
    bot.skip("2h")
    assert bot.memory("last", conversation=("chat", "ada")) is None
    task.result(within="100d")
    assert [(post.body, (post.at - START).days) for post in bot.sent] == [("Welcome", 0), ("Renewed", 90)]


@pytest.mark.parametrize("schedules", [False, True])
def test_schedules_run_if_asked_for(run, agent, schedules):
    @agent.cron("0 9 * * *", missed="skip")
    async def digest(ctx, occurrence):
        await ctx.post("room", occurrence["slot"])

    bot = run(agent, schedules=schedules)
    bot.skip("2d")
    assert bot.posts() == ["2030-01-07T09:00:00Z", "2030-01-08T09:00:00Z"] * schedules


def test_a_quota_refills_in_virtual_time(run, agent):
    agent.quota("model", 2, per="1h", reclaim="1m")

    @agent.task("ask")
    async def ask(ctx, number):
        async with ctx.quota("model"):
            await ctx.post("room", number)

    bot = run(agent)
    for number in range(3):
        bot.submit("ask", number)
    assert [(post.body, post.at.hour) for post in bot.sent] == [(0, 8), (1, 8), (2, 9)]


def test_sleeps_retries_and_timeouts_pass_by_themselves(run, agent):
    model = mock.AsyncMock(side_effect=[OSError, OSError, "draft"])

    @agent.task("slow", timeout="2h")
    async def slow(ctx, seconds):
        await asyncio.sleep(seconds)
        return await ctx.step("ask", model)

    bot = run(agent)
    assert bot.submit("slow", 3600).result() == "draft"
    assert timedelta(hours=3) < bot.now - START < timedelta(hours=3, minutes=1)
    with pytest.raises(TaskFailed, match="timed out after 7200 s") as raised:
        bot.submit("slow", 10_000).result()
    assert "asyncio.sleep(seconds)" in "".join(traceback.format_exception(raised.value))


def spin_for(seconds):
    ends = datetime.now() + timedelta(seconds=seconds)
    while datetime.now() < ends:
        pass


async def in_own_pool(fn, *args):
    with ThreadPoolExecutor(1) as pool:
        await asyncio.wrap_future(pool.submit(spin_for, *args))


@pytest.mark.parametrize("in_thread", [asyncio.to_thread, anyio.to_thread.run_sync, in_own_pool, None])
def test_the_clock_does_not_jump_while_a_thread_works(run, agent, in_thread):
    @agent.task("work", retries=0)
    async def work(ctx, _):
        call = (in_thread, work_for) if in_thread else (work_for,)
        await ctx.step(Step("work", timeout=60), *call, 0.2)

    bot = run(agent)
    assert bot.submit("work").result() is None
    assert bot.now - START < timedelta(seconds=60)


def test_a_handler_may_call_a_local_server(run, agent):
    def slow(request):
        work_for(0.2)
        return Response(204)

    @agent.task("fetch", retries=0)
    async def fetch(ctx, port):
        async with httpx.AsyncClient(timeout=30, trust_env=False, verify=False) as client:
            return (await client.get(f"http://127.0.0.1:{port}/")).status_code

    with ScriptedServer(slow) as server:
        assert run(agent).submit("fetch", server.port).result() == 204


def test_a_sync_handler_may_make_steps_in_a_pool(run, agent):
    @agent.task("squares")
    def squares(ctx, numbers):
        with ThreadPoolExecutor(3) as pool:
            return list(pool.map(lambda n: ctx.step(Step("square", key=n), lambda: n * n), numbers))

    assert run(agent).submit("squares", [1, 2, 3]).result() == [1, 4, 9]


def test_a_branch_works_while_the_handler_waits(run, agent):
    @agent.task("ask")
    async def ask(ctx, _):
        async def question():
            await asyncio.sleep(0.5)
            await ctx.post("room", "Sure?")

        return (await asyncio.gather(ctx.wait_for("answer"), question()))[0]

    bot = run(agent)
    task = bot.submit("ask")
    assert bot.posts() == ["Sure?"]
    task.signal("answer", 1)
    assert task.result() == 1


def test_conversations_and_memory(run, agent):
    @agent.task("chat", conversation=lambda message: message["chat"])
    async def chat(ctx, message):
        if message["text"] == "ask":
            await ctx.post("room", "Sure?")
            message = await ctx.next_message()
        ctx.conversation.list("history").append(message["text"])
        ctx.memory.counter("turns").add(1)

    bot = run(agent)
    large = "long " * 10_000
    turns = [bot.submit("chat", {"chat": "ada", "text": text}, run=False) for text in ("hello", "ask")]
    assert (bot.posts(), bot.memory("turns")) == ([], None)
    assert turns[0].result() is None
    bot.submit("chat", {"chat": "ada", "text": large})
    assert bot.memory("history", conversation=("chat", "ada")) == ["hello", large]
    assert bot.memory("history", conversation=("chat", "bob")) is None
    assert bot.memory("turns") == 2


def test_the_events_of_a_stream_are_listed(run, agent):
    @agent.task("answer")
    async def answer(ctx, _):
        ctx.emit("Hello")
        ctx.emit(await ctx.wait_for("name"))

    task = run(agent).submit("answer")
    assert task.events() == ["Hello"]
    task.signal("name", "Ada")
    assert task.events() == ["Hello", "Ada"]


@dataclass
class Offer:
    price: Decimal
    scan: bytes


def test_typed_and_large_values(run, agent):
    @agent.task("double", guard="fenced", placement="region=north", executor="process")
    async def double(ctx, offer: Offer) -> Offer:
        return Offer(offer.price * 2, offer.scan)

    bot = run(agent)
    scan = bytes(100_000)
    assert bot.submit("double", Offer(Decimal("0.15"), scan)).result() == Offer(Decimal("0.30"), scan)
    with pytest.raises(PayloadInvalid):
        bot.submit("double", {"price": "much"})


def test_a_failed_task_shows_its_traceback_and_can_be_retried(run, agent):
    prices = {}

    @agent.task("quote")
    async def quote(ctx, item):
        await ctx.post("room", "Looking")
        return prices[item]

    bot = run(agent)
    task = bot.submit("quote", "tea")
    with pytest.raises(TaskFailed, match="KeyError") as raised:
        task.result()
    assert isinstance(raised.value.__cause__, KeyError)
    assert [frame.line for frame in traceback.extract_tb(raised.value.__cause__.__traceback__)] == [
        "return prices[item]"
    ]
    prices["tea"] = 3
    task.retry()
    assert (task.result(), bot.posts()) == (3, ["Looking"])


def test_a_cancelled_task_posts_nothing_more(run, refunds):
    bot = run(refunds)
    task = bot.submit("refund", 1)
    task.cancel()
    bot.skip("3d")
    assert (task.state, bot.posts()) == ("cancelled", ["Refund 2?"])


def test_a_given_sink_is_called_and_recorded(run, agent, tmp_path):
    send = mock.Mock(side_effect=[SinkRefused("busy", retry_after_s=600), {"ts": 5}])

    @agent.task("tell")
    async def tell(ctx, text):
        await ctx.post("log", text)
        return await ctx.post("room", text)

    bot = run(agent, sinks={"room": CallableSink(send), "log": FileSink(tmp_path / "log")})
    assert bot.submit("tell", "hello").result() == {"ts": 5}
    assert [(post.sink, post.at.minute) for post in bot.sent] == [("log", 0), ("room", 10)]
    assert "hello" in (tmp_path / "log").read_text()


def test_a_handler_that_hangs_is_shown_where_it_stands(run, agent):
    released = threading.Event()

    @agent.task("async", timeout=None)
    async def in_loop(ctx, _):
        await asyncio.Event().wait()

    @agent.task("sync", timeout=None)
    def in_thread(ctx, _):
        released.wait(60)

    with pytest.raises(AssertionError, match=r"(?s)still working.*async/1: running.*await asyncio.Event\(\).wait"):
        run(agent).submit("async", key=1)
    with pytest.raises(AssertionError, match=r"(?s)0.5 s of real time.*sync/1: running.*released.wait"):
        run(agent, timeout=0.5).submit("sync", key=1)
    released.set()


def test_bad_input_is_refused(run, refunds):
    bot = run(refunds)
    task = bot.submit("refund", 1, key=1)
    with pytest.raises(KeyReused):
        bot.submit("refund", 2, key=1)
    with pytest.raises(UnknownKind):
        bot.submit("refnud")
    with pytest.raises(ConfigError, match="it has: room"):
        bot.posts("rom")
    with pytest.raises(ConfigError):
        bot.skip("-1d")
    with pytest.raises(ConfigError, match="belongs to agent 'bot'"):
        bot.deploy(new_agent("other"))
    with pytest.raises(ConfigError, match="start="):
        Harness(refunds, start="2030-01-07 08:00")
    task.signal("approval", 1)
    assert task.result() == 1


def test_a_closed_harness_keeps_its_posts_and_runs_nothing(refunds):
    with Harness(refunds) as bot:
        bot.submit("refund", 1)
    assert bot.posts() == ["Refund 2?"]
    with pytest.raises(ReplicaFailed, match="closed"):
        bot.submit("refund", 1)


def test_the_clock_starts_at_the_real_time_except_in_this_suite(agent, monkeypatch):
    with Harness(agent) as bot:
        assert timedelta(0) <= bot.now - harness_start.START < timedelta(minutes=1)
    monkeypatch.setattr(harness, "time", time)
    with Harness(agent) as bot:
        assert abs(bot.now.timestamp() - time.time()) < 60
