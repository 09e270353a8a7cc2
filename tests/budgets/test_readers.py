"""No request makes one turn of the engine longer as tasks pile up, and neither do many requests at once."""

import asyncio
import gc
import sys

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.facade.status import steps, turn_share
from actonce.facade.status.steps import paced
from actonce.server.http.api import HttpApi
from actonce.storage.archive import Archive
from actonce.tasks.control_state import Target
from actonce_transports import HttpRequest

FEW = 20
MANY = 80
READS = [
    *("/status", "/activity", "/readyz", "/metrics", "/report", "/quota", "/control", "/schedules"),
    *("/dead?limit=1000", "/dead/groups", "/posts?limit=1000", "/conversations?limit=1000", "/memory/seen"),
    *("/tasks?limit=1000", "/tasks?search=k&limit=1000", "/tasks?waiting_for=signal", '/tasks?where={"a":1}'),
    *("/doubts?limit=1000", "/doubts?limit=1", "/doubts?all=1", "/doubts?skipped=1", "/posts?state=skipped"),
    *("/select/cancel?kind=queued&limit=1000", "/explain/queued/k1", "/explain/doubtful/k1", "/timeline/doubtful/k1"),
]


def make_agent():
    agent = new_agent("kevin", on_doubt="pause")

    async def pay():
        raise TimeoutError

    @agent.task("doubtful")
    async def doubtful(ctx, payload):
        await ctx.effect("pay", pay)

    @agent.task("asleep")
    async def asleep(ctx, payload):
        await ctx.wait_for("answer")

    @agent.task("failed", retries=0)
    async def failed(ctx, payload):
        raise ValueError(payload)

    @agent.task("done")
    async def done(ctx, payload):
        ctx.memory.set("seen").add(payload)
        ctx.memory.counter(payload).add()

    @agent.task("queued")
    async def queued(ctx, payload):
        pass

    return agent


async def crowded(size):
    """The API of a replica with `size` tasks of each kind."""
    lab = Lab(make_agent())
    engine = await lab.form()
    engine.control.issue(Target(kind="queued"), "pause", "", lambda ordered: None)
    for kind in ("doubtful", "asleep", "failed", "done", "queued"):
        for number in range(size):
            lab.submit("a", kind, f"k{number}", f"k{number}")
    await lab.sure(lambda: len(list(engine.doubts.open())) == size)
    await lab.lapse(15)  # the queued tasks become overdue
    return HttpApi(engine)


async def ask(api, address):
    path, _, query = address.partition("?")
    parameters = dict(pair.split("=") for pair in query.split("&") if pair)
    response = await api(HttpRequest("GET", path, parameters, {"host": "localhost"}, b"", loopback=True))
    assert response.status == 200, (address, response.body)


async def longest_turn(*requests):
    """The most Python calls in one turn of the loop, until all these requests are answered."""
    turns = [0]
    loop = asyncio.get_running_loop()
    run_once = loop._run_once

    def count_call(frame, event, argument):
        turns[-1] += event == "call" and "/sim/" not in frame.f_code.co_filename  # the simulated disk has no index

    def run_counted():
        turns.append(0)
        gc.disable()  # a collection would count the finalizers of earlier tests
        sys.setprofile(count_call)
        try:
            run_once()
        finally:
            sys.setprofile(None)
            gc.enable()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(loop, "_run_once", run_counted)
        await asyncio.gather(*requests)
    return max(turns)


@pytest.mark.slow
def test_no_read_takes_a_longer_turn_when_more_tasks_wait(monkeypatch):
    # With small slices, a small backlog shows what grows.
    monkeypatch.setattr(steps, "STEPS_PER_TURN", 1)
    monkeypatch.setattr(steps.slices, "__defaults__", (8,))
    monkeypatch.setattr(Archive._scan, "__kwdefaults__", {"page_rows": 8})
    monkeypatch.setattr("actonce.server.large_values.SLICE", 8)

    async def longest_turns(size):
        api = await crowded(size)
        return {address: await longest_turn(ask(api, address)) for address in READS}

    few, many = run(longest_turns, FEW), run(longest_turns, MANY)
    # One call for each further task would exceed this.
    grown = {address: (few[address], calls) for address, calls in many.items() if calls >= few[address] + MANY - FEW}
    assert not grown, grown


@pytest.mark.parametrize("address", ["/status", "/tasks?limit=20", "/explain/queued/k1"])
def test_ten_times_as_many_requests_take_no_longer_turn(address, monkeypatch):
    monkeypatch.setattr(turn_share, "ADMISSIONS_MAX", 4)

    async def scenario():
        api = await crowded(3)
        return [await longest_turn(*(ask(api, address) for _ in range(size))) for size in (4, 40)]

    few, many = run(scenario)
    assert many < 5 * few  # each is still routed in the turn in which it arrives


def test_slow_steps_end_a_turn_by_time_and_every_read_gets_its_share(monkeypatch):
    """As on a starved core: each step takes 4 ms."""
    steps_by_turn = [0]
    finished = []

    async def scenario():
        loop = asyncio.get_running_loop()
        spent = []
        real_time = loop.time
        monkeypatch.setattr(loop, "time", lambda: real_time() + 0.004 * len(spent))

        def read(name, length):
            for _ in range(length):
                spent.append(name)
                steps_by_turn[-1] += 1
                yield
            finished.append(name)

        reads = asyncio.gather(*(paced(read("long", 40)) for _ in range(20)), paced(read("short", 1)))
        while not reads.done():
            steps_by_turn.append(0)
            await asyncio.sleep(0)

    run(scenario)
    assert sum(steps_by_turn) == 801
    assert max(steps_by_turn) * 0.004 < 0.05
    assert finished[0] == "short"


def test_requests_that_are_cancelled_while_they_wait_hold_nobody_up(monkeypatch):
    monkeypatch.setattr(turn_share, "ADMISSIONS_MAX", 2)

    async def scenario(turns):
        waiting = [asyncio.create_task(turn_share.admission()) for _ in range(9)]
        for _ in range(turns):
            await asyncio.sleep(0)
        for task in waiting[:-1]:
            task.cancel()
        await asyncio.wait_for(waiting[-1], 1)

    for turns in range(6):
        run(scenario, turns)
