"""Doubts that need real threads, worker processes or journals. The simulator has the rest, in `test_pausing.py`."""

import asyncio
import contextlib
import math
import threading
from pathlib import Path

import pytest
from tests.agents import new_agent
from tests.runtime.features.effects.listing import listed, running

from actonce import CallableSink, ConfigError, Effect, SinkUnknown, Step, idempotency_key
from actonce.storage.sqlite.backup import export_journal, import_journal
from actonce.storage.sqlite.store import FILE_NAME
from actonce.testing import Harness

pytestmark = pytest.mark.anyio


@pytest.mark.slow
@pytest.mark.parametrize(("mode", "has_lookup"), [("skip", True), ("pause", True), ("pause", False)])
async def test_a_thread_that_outlives_its_timeout_is_not_repeated(tmp_path, mode, has_lookup):
    agent = new_agent("shop", on_doubt=mode)
    rows, calls, told, unlocked = [], [], [], threading.Event()
    asked = threading.Semaphore(0)

    def insert():
        calls.append(idempotency_key())
        unlocked.wait(30)
        rows.append(7)
        return rows

    def find(key):
        found = list(rows) if key in calls else []
        asked.release()
        return found

    @agent.task("book")
    def book(ctx, payload):
        try:
            return ctx.effect(Effect("insert", lookup=find if has_lookup else None, timeout=0.2, lookup_lag=0), insert)
        except Exception as error:
            told.append(error)

    async with running(agent, tmp_path) as replica:
        task = await replica.submit("book", None)
        await listed(replica)
        await asyncio.to_thread(lambda: [asked.acquire(timeout=30) for _ in range(2 * has_lookup)])
        unlocked.set()
        assert (await task.result(), len(calls), told) == ([7], 1, [])


@pytest.mark.slow
async def test_a_step_that_abandons_its_action_in_a_thread_is_replayed(tmp_path):
    agent = new_agent("shop")
    charges, unlocked = [], threading.Event()

    def charge():
        unlocked.wait(30)
        charges.append(idempotency_key())
        return "paid"

    @agent.task("pay")
    def pay(ctx, payload):
        for _ in range(3):
            with contextlib.suppress(Exception):
                try:
                    return ctx.step(Step("tool", timeout=3), lambda: ctx.effect("charge", charge))
                finally:
                    unlocked.set()

    async with running(agent, tmp_path) as replica:
        task = await replica.submit("pay", None)
        assert (await task.result(), len(charges)) == ("paid", 1)


class DeclinedError(Exception):
    pass


in_worker = new_agent("shop")


@in_worker.task("pay", executor="process")
def pay_in_worker(ctx, path):
    def decline():
        raise DeclinedError

    def charge():
        book = Path(path)
        if not book.exists():
            book.touch()
            raise KeyError("before it acted")
        book.write_text(book.read_text() + idempotency_key())
        raise ConnectionResetError

    with contextlib.suppress(DeclinedError):
        ctx.effect(Effect("first card", refusals=DeclinedError), decline)

    def find(key):
        return key in Path(path).read_text() and key

    return ctx.effect(Effect("charge", lookup=find, timeout=2, lookup_lag=0, short_key=True), charge)


@pytest.mark.slow
async def test_a_worker_process_pauses_too(tmp_path):
    async with running(in_worker, tmp_path / "a") as replica:
        key = await (await replica.submit("pay", str(tmp_path / "book"), key="заказ")).result()
    assert (tmp_path / "book").read_text() == key
    assert len(bytes.fromhex(key)) == 16


@pytest.mark.slow
@pytest.mark.parametrize(
    ("mode", "has_lookup"), [("reply", True), ("pause", True), ("pause", False), ("skip", True), ("skip", False)]
)
async def test_a_task_that_was_open_in_a_backup_and_its_child_do_not_act_again(tmp_path, mode, has_lookup):
    agent = new_agent("shop", on_doubt="skip" if mode == "skip" else "pause")
    booked = []
    lookup = (lambda key: key in booked) if has_lookup else None
    agent.sink("tables", CallableSink(lambda day, key: booked.append(key), lookup=lookup))
    agent.sinks["tables"].never_pauses = mode == "reply"

    @agent.task("book")
    async def book(ctx, day):
        await ctx.post("tables", day)

    @agent.task("ask")
    async def ask(ctx, day):
        await ctx.wait_for("approval")
        await ctx.gather(await ctx.spawn("book", day))
        await ctx.post("tables", day)

    async with running(agent, tmp_path / "old") as replica:
        task = await replica.submit("ask", "Friday", key=7)
        export_journal(tmp_path / "old" / FILE_NAME, tmp_path / "backup", live=True)
        await replica.signal("ask/7", "approval", True)
        await task.result()
    (tmp_path / "new").mkdir()
    import_journal(tmp_path / "new", tmp_path / "backup", agent="shop", replica="a")
    async with running(agent, tmp_path / "new") as replica:
        await (await replica.submit("book", "Monday")).result()
    async with running(agent, tmp_path / "new") as replica:  # the mark outlasts the founder's process
        await replica.signal("ask/7", "approval", True)
        if has_lookup or mode == "skip":
            await (await replica.submit("ask", "Friday", key=7)).result()
        else:
            assert "restored from a backup" in (await listed(replica))[0]["error"]
    assert len(booked) == len(set(booked)) == 3


@pytest.mark.slow
async def test_an_effect_that_repeats_gets_through_a_restore(tmp_path):
    agent = new_agent("oncall")
    pages = []

    @agent.task("alert")
    async def alert(ctx, _):
        await ctx.wait_for("alarm")
        return await ctx.effect(Effect("page", on_doubt="repeat"), lambda: pages.append(idempotency_key()) or "paged")

    async with running(agent, tmp_path / "old") as replica:
        task = await replica.submit("alert", None, key=7)
        export_journal(tmp_path / "old" / FILE_NAME, tmp_path / "backup", live=True)
        await replica.signal("alert/7", "alarm", True)
        await task.result()
    (tmp_path / "new").mkdir()
    import_journal(tmp_path / "new", tmp_path / "backup", agent="oncall", replica="a")
    async with running(agent, tmp_path / "new") as replica:
        await replica.signal("alert/7", "alarm", True)
        assert await replica.handle("alert/7").result() == "paged"
    assert pages == ["oncall/alert/7/page#0"] * 2


@pytest.mark.parametrize("is_reply", [False, True])
def test_retry_for_waits_out_the_5xx_of_a_sink_that_deduplicates(is_reply):
    agent = new_agent("shop")
    outage = [SinkUnknown("502")] * 12

    async def place(body, key):
        if outage:
            raise outage.pop()
        return "ordered"

    agent.sink("orders", CallableSink(place, dedupe_window_s=math.inf, publish_timeout_s=1))
    agent.sinks["orders"].never_pauses = is_reply

    @agent.task("buy", retries=0, retry_for="2h")
    async def buy(ctx, item):
        return await ctx.post("orders", item)

    with Harness(agent, sinks=agent.sinks) as bot:
        task = bot.submit("buy", "tea")
        bot.skip("10m")
        assert task.result() == "ordered"


@pytest.mark.parametrize(
    "options",
    [
        {"refusals": "CardError"},
        {"refusals": [KeyError()]},
        {"dedupe_window": "soon"},
        {"dedupe_window": -1},
        {"lookup_lag": -1},
    ],
)
def test_bad_options_are_refused(options):
    with pytest.raises(ConfigError):
        Effect("charge", **options)
