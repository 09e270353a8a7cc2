"""The watchdog on real threads, and a handler that holds the GIL in a mesh of real processes."""

import asyncio
import ctypes
import re
import signal
import sys
import threading
import time

import pytest
from tests.agents import new_agent
from tests.release.rig import Rig

from actonce import Replica
from actonce.server import gil_watch

pytestmark = pytest.mark.slow
WAIT_S = 60
HOLD_S = 2.5
AGENT = """
import asyncio, ctypes, os, time
from actonce import Agent, FileSink

agent = Agent("kevin")
agent.sink("room", FileSink("posts"))


def hold():
    with open("trace", "a") as trace:
        print(os.getpid(), file=trace)
    ctypes.PyDLL(None).sleep(5)


@agent.task("bad")
async def bad(ctx, payload):
    await ctx.step("hold", hold)
    await ctx.post("room", "bad")


@agent.task("good")
def good(ctx, payload):
    while not os.path.exists("go"):
        time.sleep(0.2)
"""


def hold():
    ctypes.PyDLL(None).usleep(int(HOLD_S * 1e6))


async def hold_on_the_loop():
    hold()


HOLDERS = {
    "step": lambda ctx: ctx.step("hold", hold),
    "loop": lambda ctx: hold_on_the_loop(),
    "to_thread": lambda ctx: asyncio.to_thread(hold),
}


async def await_new_baseline(monkeypatch):
    """Wait until the watchdog compares with counters that are several readings newer than this call."""
    read_usage = gil_watch._read_usage
    readings = []
    is_adopted = threading.Event()

    def read(known):
        if any(known is reading for reading in readings[3:]):
            is_adopted.set()
        readings.append(read_usage(known))
        return readings[-1]

    monkeypatch.setattr(gil_watch, "_read_usage", read)
    assert await asyncio.to_thread(is_adopted.wait, WAIT_S)


@pytest.mark.anyio
@pytest.mark.parametrize("holder", HOLDERS)
async def test_the_holder_is_told_from_handlers_that_sleep_or_wait_beside_it(holder, tmp_path, caplog, monkeypatch):
    agent = new_agent("kevin")
    over = threading.Event()
    begun = threading.Semaphore(0)

    @agent.task("bad")
    async def bad(ctx, payload):
        await HOLDERS[holder](ctx)
        await asyncio.to_thread(over.wait)

    @agent.task("good")
    def good(ctx, period_s):
        begun.release()
        while not over.wait(period_s):
            pass

    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        try:
            for period_s in (0.05, WAIT_S):
                await replica.submit("good", period_s)
                assert await asyncio.to_thread(begun.acquire, timeout=WAIT_S)
            await await_new_baseline(monkeypatch)
            await replica.submit("bad", None, key="1")
            async with asyncio.timeout(WAIT_S):
                while "held the GIL" not in caplog.text or "bad/1" not in caplog.text:  # noqa: ASYNC110
                    await asyncio.sleep(0.1)
                while (found := await replica.status())["stalls"]["longest_s"] < HOLD_S - 0.1:  # noqa: ASYNC110
                    await asyncio.sleep(0.1)
        finally:
            over.set()
    assert found["stalls"]["gil"] >= 1
    assert any("held the GIL" in text and "bad/1" in text for text in found["degraded"])
    assert "task good/" not in caplog.text
    if holder != "to_thread":  # whose thread may be idle again before the watchdog looks
        assert found["stalls"]["task"] == "bad/1"


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has counters for each thread")
def test_the_watchdog_keeps_the_gil_while_it_reads_the_counters():
    """Otherwise its many short waits beside a thread that computes add up to a stall, for which a task is blamed."""
    over = threading.Event()
    turns = []

    def take_turns():
        while not over.wait(0.0001):
            turns.append(None)

    def is_interrupted():
        before = len(turns)
        for _ in range(200):
            assert other.ident in gil_watch._read_usage({})
        return len(turns) > before

    other = threading.Thread(target=take_turns)
    interval_s = sys.getswitchinterval()
    sys.setswitchinterval(WAIT_S)
    try:
        other.start()
        assert not all(is_interrupted() for _ in range(3))  # a finalizer may release the GIL once
    finally:
        sys.setswitchinterval(interval_s)
        over.set()
        other.join()


def test_a_stopped_replica_blames_nobody_and_a_held_gil_does_not_cascade(tmp_path):
    (tmp_path / "source").mkdir()
    (tmp_path / "source" / "agent.py").write_text(AGENT)
    with Rig(fixtures=tmp_path / "source", folder=tmp_path) as rig:

        def is_whole():
            found = [rig.get(name, "/status") for name in "abc"]
            return all(one and one["acting"] and len(one["view"]["members"]) == 3 for one in found)

        rig.start("a", "--new")
        rig.start("b", join="a")
        rig.start("c", join="ab")
        rig.until("a mesh", is_whole)
        innocents = [f"good/{number}" for number in range(9)]
        for task in innocents:
            rig.submit(task)
        rig.processes["b"].send_signal(signal.SIGSTOP)
        time.sleep(3.0)
        rig.processes["b"].send_signal(signal.SIGCONT)
        rig.until("its return", is_whole)
        assert rig.get("b", "/status")["stalls"]["longest_s"] >= 2.0
        assert not re.search(r"held the GIL for ([2-9]|\d\d)", (tmp_path / "b.log").read_text())

        rig.submit("bad/1")
        rig.outcome("bad/1")
        (tmp_path / "go").touch()
        for task in innocents:
            rig.outcome(task)
        assert {row["state"] for row in rig.get("a", "/tasks")} == {"done"}
        assert len((tmp_path / "posts").read_text().splitlines()) == 1
        stalls = [rig.get(name, "/status")["stalls"] for name in "abc"]
        machine_stalls = max(0, sum(one["count"] - one["gil"] for one in stalls) - 1)  # each may cost a takeover
        assert len((tmp_path / "trace").read_text().splitlines()) <= 2 + machine_stalls
        assert any("task bad/1 held the GIL" in (tmp_path / f"{name}.log").read_text() for name in "abc")
