"""The limits on the threads of sync steps. In virtual time, a function blocks by waiting for the handler loop."""

import asyncio
import threading

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.features.steps import threads_agent
from tests.runtime.harness import Lab, run

from actonce import Replica, Step
from actonce.features.steps import threads

TOTAL = 6
EACH = 4
EXEMPT = 2
WAIT_S = 60


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(threads, "THREADS_MAX", TOTAL)
    monkeypatch.setattr(threads, "ATTEMPT_THREADS_MAX", EACH)
    monkeypatch.setattr(threads, "EXEMPT_MAX", EXEMPT)


class Crowd(Lab):
    """A task of kind `fan` runs `count` sync steps at once, each of which blocks on `wait`."""

    def __init__(self, wait, step="work", **options):
        agent = new_agent("kevin")
        super().__init__(agent)
        self.running = 0
        self.peak = 0
        self.begun = []

        def work(ctx, number):
            self.begun.append(ctx.task)
            self.running += 1
            self.peak = max(self.peak, self.running)
            try:
                ctx.from_thread(wait)
            finally:
                self.running -= 1
            return number

        @agent.task("fan", retries=0, **options)
        async def fan(ctx, count):
            return sum(await asyncio.gather(*(ctx.step(step, work, ctx, number) for number in range(count))))

    async def fans(self, *counts):
        await self.form()
        found = await asyncio.gather(*(self.outcome("fan", count, str(key)) for key, count in enumerate(counts)))
        assert found == [(True, sum(range(count))) for count in counts]


def lasting(seconds):
    async def wait():
        await anyio.sleep(seconds)

    return wait


@pytest.mark.parametrize(("counts", "peak"), [([20], EACH), ([10, 10, 10], TOTAL), ([1] * 20, TOTAL)])
def test_an_attempt_and_a_replica_keep_their_limits(counts, peak):
    async def scenario():
        crowd = Crowd(lasting(0.5))
        await crowd.fans(*counts)
        assert crowd.peak == peak

    run(scenario)


def test_slow_functions_add_few_threads_in_each_period():
    async def scenario():
        crowd = Crowd(lasting(3.5))
        await crowd.fans(30, 30)
        assert TOTAL < crowd.peak <= TOTAL + 3 * EXEMPT

    run(scenario)


def test_functions_that_hang_reach_the_cap_and_a_warning(monkeypatch, caplog):
    monkeypatch.setattr(threads, "THREADS_CAP", TOTAL + 3)

    async def scenario():
        crowd = Crowd(lasting(10))
        await crowd.fans(10, 10)
        assert crowd.peak == TOTAL + 3

    run(scenario)
    assert "sync steps wait for a thread, as 9 calls have not returned" in caplog.text


@pytest.mark.parametrize("counts", [[20], [1] * 20])
def test_more_steps_than_threads_may_wait_for_each_other(counts):
    async def scenario():
        await Crowd(asyncio.Barrier(sum(counts)).wait).fans(*counts)

    run(scenario)


def test_a_task_does_not_wait_behind_the_queues_of_others():
    async def scenario():
        crowd = Crowd(lasting(0.5))
        await crowd.form()
        for key in "xy":
            crowd.put("fan", 50, key)
        await crowd.sure(lambda: crowd.running == TOTAL)
        assert await crowd.outcome("fan", 1, "small") == (True, 0)
        assert crowd.begun.index("fan/small") < 2 * TOTAL

    run(scenario)


def test_time_in_the_queue_counts_towards_no_timeout():
    async def scenario():
        await Crowd(lasting(0.5), Step("work", timeout=0.6), timeout=2.0).fans(10 * EACH)

    run(scenario)


def test_a_cancelled_task_starts_no_queued_step_and_leaves_no_thread_taken():
    async def scenario():
        crowd = Crowd(lasting(0.5))
        await crowd.form()
        crowd.put("fan", 50, "x")
        await crowd.sure(lambda: crowd.running == EACH)
        crowd.cancel("a", "fan/x")
        assert await crowd.quiet()
        assert len(crowd.begun) == EACH
        for key in "yz":
            crowd.put("fan", EACH, key)
        await crowd.lapse(0.4)
        assert crowd.running == TOTAL

    run(scenario)


def test_an_awaitable_that_a_function_returns_takes_no_thread():
    async def scenario():
        agent = new_agent("kevin")
        barrier = asyncio.Barrier(20)

        @agent.task("fan", retries=0)
        async def fan(ctx, _):
            async with asyncio.timeout(threads.PERIOD_S / 2):
                await asyncio.gather(*(ctx.step(f"work {n}", lambda: barrier.wait()) for n in range(20)))

        lab = Lab(agent)
        await lab.form()
        assert await lab.outcome("fan") == (True, None)

    run(scenario)


@pytest.mark.anyio
async def test_a_thread_counts_until_it_ends_although_its_step_was_given_up(tmp_path, monkeypatch):
    monkeypatch.setattr(threads, "ATTEMPT_THREADS_MAX", 1)
    monkeypatch.setattr(threads, "PERIOD_S", 2 * WAIT_S)
    agent = new_agent("kevin")
    began = threading.Event()
    may_end = threading.Event()

    def hang():
        began.set()
        may_end.wait(WAIT_S)

    @agent.task("late", retries=0)
    async def late(ctx, _):
        hanging = asyncio.ensure_future(ctx.step("hang", hang))
        await asyncio.to_thread(began.wait, WAIT_S)
        hanging.cancel()
        await asyncio.wait([hanging])
        asyncio.get_running_loop().call_later(0.3, may_end.set)
        return await ctx.step("next", may_end.is_set)

    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        assert await (await replica.submit("late", None)).result(WAIT_S) is True


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.parametrize("kind", ["crowd", "crowd-inline"])
async def test_real_threads_keep_the_limit_in_a_worker_process_too(kind, tmp_path, monkeypatch):
    monkeypatch.setattr(threads, "PERIOD_S", 2 * WAIT_S)
    async with Replica(threads_agent.agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        assert await (await replica.submit(kind, 5 * EACH)).result(WAIT_S) <= EACH
