"""Automatic slots grow while a replica keeps up, and leave the bound of other handlers alone."""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.cli.show import status_lines
from actonce.core.settings import LAN
from actonce.engine.engine import Engine
from actonce.facade.queries import Queries
from actonce.server.http.api import HttpApi
from actonce.tasks import worker_slots
from actonce.tasks.claiming.claims import READY_SCAN_MAX
from actonce_transports import HttpRequest

AUTO = replace(LAN, slots="auto")


class Crowd(Lab):
    """Each task takes as many seconds as its payload says."""

    def __init__(self, settings, names="a"):
        self.active = Counter()
        self.peak = Counter()
        agent = new_agent("kevin")

        async def work(ctx, seconds):
            kind = ctx.task.partition("/")[0]
            self.active[kind] += 1
            self.peak |= self.active
            try:
                await asyncio.sleep(seconds)
            finally:
                self.active[kind] -= 1

        agent.task("slow")(work)
        agent.task("talk")(work)
        agent.chat("talk")
        super().__init__(agent, list(names), settings)

    def crowd(self, kind, count, seconds, first=0):
        for number in range(first, first + count):
            self.put(kind, seconds, str(number))


@pytest.mark.parametrize(
    ("settings", "kind", "peak"),
    [
        (AUTO, "slow", 150),
        (LAN, "slow", 32),
        (replace(LAN, drain_s=5), "talk", 150),
        (replace(LAN, slots=32), "talk", 32),
    ],
)
def test_how_many_handlers_run_at_once(settings, kind, peak):
    async def scenario():
        lab = Crowd(settings)
        executor = (await lab.form()).executor
        at_rest = executor.free
        lab.crowd(kind, 150, 2)
        assert await lab.done()
        assert lab.peak[kind] == peak
        await lab.sure(lambda: executor.free == at_rest)

    run(scenario)


def test_sync_and_process_handlers_keep_fixed_slots():
    async def on_loop(ctx, payload): ...

    agent = new_agent("kevin")
    agent.task("async")(on_loop)
    agent.task("process", executor="process")(on_loop)
    agent.task("sync")(lambda ctx, payload: None)
    pools = worker_slots.WorkerSlots(None, AUTO, agent, on_grown=print).pools
    assert [(pool.size, pool.kinds) for pool in pools] == [(32, {"sync", "process"}), (32, {"async"})]


def test_a_steady_pool_is_seldom_probed_and_still_grows_in_each_tick(monkeypatch):
    probes = []
    resize = worker_slots.WorkerSlots._resize
    monkeypatch.setattr(worker_slots.WorkerSlots, "_resize", lambda self, at: (probes.append(at), resize(self, at)))

    async def scenario():
        lab = Crowd(AUTO)
        await lab.form()
        lab.crowd("slow", 10, 100)
        await lab.lapse(2)
        assert 5 <= len(probes) <= 10
        lab.crowd("slow", 4 * worker_slots.HEADROOM, 100, first=10)
        await lab.lapse(5 * AUTO.tick_s)
        assert lab.active["slow"] == 10 + 4 * worker_slots.HEADROOM

    run(scenario)


def test_the_cap_holds(monkeypatch):
    monkeypatch.setattr(worker_slots, "AUTO_SLOTS_MAX", 70)
    test_how_many_handlers_run_at_once(AUTO, "slow", 70)


def test_a_backlog_for_fixed_slots_holds_up_no_chat_and_is_not_passed_around():
    async def scenario():
        lab = Crowd(LAN, "ab")
        engine = await lab.form()
        lab.crowd("slow", 3 * READY_SCAN_MAX, 1000)
        await lab.lapse(3)
        lab.crowd("talk", 100, 1000)
        await lab.lapse(2)
        assert lab.active == {"slow": 64, "talk": 100}
        written = engine.ledger.next_clock
        await lab.lapse(2)
        assert engine.ledger.next_clock == written

    run(scenario)


def test_status_and_the_log_name_the_flag(caplog):
    async def scenario():
        lab = Crowd(LAN)
        queries = Queries(await lab.form())
        lab.crowd("slow", 40, 5)
        await lab.lapse(4)
        (line,) = caplog.messages
        assert line.startswith("8 tasks wait only for one of 32 worker slots")
        assert "--slots auto" in line
        assert f"slots {line}" in status_lines(queries.status())
        assert await lab.done()
        assert not queries.status()["slot_shortages"]

    run(scenario)


async def overloaded():
    """The handler loop's delay grows with the running handlers. Later the machine becomes slower, then recovers."""
    lab = Crowd(AUTO)
    await lab.form()
    world = lab.world()
    cost_s = 0.0005
    world.runner.after_handlers = lambda call: world.call_later(cost_s * lab.active["slow"], call)
    lab.crowd("slow", 900, 2)
    await lab.lapse(3)
    assert 100 <= lab.peak["slow"] <= 100 + 2 * worker_slots.HEADROOM, "it grows until the loop lags"
    cost_s = 0.004
    await lab.lapse(10)
    assert worker_slots.AUTO_SLOTS_MIN <= lab.active["slow"] <= 80, "it shrinks"
    cost_s = 0.0
    await lab.sure(lambda: lab.active["slow"] > 150)
    assert await lab.done()
    assert not lab.lost()


def test_work_queues_while_the_handler_loop_lags():
    run(overloaded)


@pytest.mark.parametrize(("threshold", "finding"), [("QUICK_LAG_S", "until the loop lags"), ("SLOW_LAG_S", "shrinks")])
def test_planted_bug_of_ignoring_the_lag_is_caught(bug_patch, threshold, finding):
    bug_patch.setattr(worker_slots, threshold, math.inf)
    with pytest.raises(AssertionError, match=finding):
        run(overloaded)


async def beside_a_peer_that_falls_behind():
    lab = Crowd(AUTO, "abc")
    engine = await lab.form()
    lab.crowd("slow", 150, 100)
    await lab.lapse(2)
    lab.pause("c")
    await lab.lapse(0.5)
    headers = {"host": "localhost", "content-type": "application/json"}
    request = HttpRequest("POST", "/submit", {}, headers, b'{"kind": "slow", "payload": 100}', loopback=True)
    answer = asyncio.create_task(HttpApi(engine)(request))
    await lab.lapse(0.1)
    assert (engine.executor.free, len(engine.claims.open)) == (0, 150), "it adds no work"
    lab.resume("c")
    assert (await answer).status == 202
    await lab.sure(lambda: lab.active["slow"] == 151, 2)


def test_a_busy_replica_lets_a_peer_catch_up():
    run(beside_a_peer_that_falls_behind)


def test_planted_bug_of_ignoring_the_peers_is_caught(bug_patch):
    bug_patch.setattr(worker_slots, "PEER_LAG_SHARE", math.inf)
    with pytest.raises(AssertionError, match="adds no work"):
        run(beside_a_peer_that_falls_behind)


async def with_a_late_tick():
    lab = Crowd(AUTO, "abc")
    engine = await lab.form()
    lab.crowd("slow", 150, 100)
    await lab.lapse(2)
    tick = engine._tick
    engine._tick = lambda: engine.world.call_later(1.0, tick)
    await lab.lapse(0.9)
    observer = lab.engine("b")
    assert observer.world.now() - observer.membership.peers["a"].echoed < 4 * AUTO.heartbeat_s, "it answers"


def test_heartbeats_of_a_busy_replica_do_not_wait_for_its_tick():
    run(with_a_late_tick)


def test_planted_bug_of_waiting_for_the_tick_is_caught(bug_patch):
    bug_patch.setattr(Engine, "_beat_if_overdue", lambda self, now: None)
    with pytest.raises(AssertionError, match="it answers"):
        run(with_a_late_tick)


def test_survivors_take_over_hundreds_of_running_tasks():
    async def scenario():
        lab = Crowd(AUTO, "abc")
        await lab.form()
        lab.crowd("slow", 450, 10)
        await lab.sure(lambda: lab.active["slow"] == 450)
        await lab.lapse(1)
        lab.kill("c")
        assert await lab.done(20)
        assert all(lab.state(f"slow/{number}").done.ok for number in range(450))

    run(scenario)
