"""Between two threads: calls in order, jobs that can be cancelled, nothing left behind."""

import asyncio
import threading
import weakref
from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from unittest.mock import Mock

import pytest

from actonce.core.world import RunAsync
from actonce.server.thread_runner import BATCH_S, TURN_MAX, Mailbox, ThreadRunner

pytestmark = pytest.mark.anyio
WAIT_S = 20
CALLS = 2_000


class Engine:
    """A second loop in a thread, as the engine's."""

    def __init__(self, runner: ThreadRunner) -> None:
        self.loop = asyncio.new_event_loop()
        runner.attach(self.loop)
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self) -> None:
        self.loop.run_forever()
        self.loop.close()

    def call(self, call: Callable[[], object]) -> None:
        self.loop.call_soon_threadsafe(call)

    def stop(self) -> None:
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join(WAIT_S)
        assert not self._thread.is_alive()


async def test_calls_arrive_in_order_on_the_right_thread() -> None:
    runner = ThreadRunner()
    engine = Engine(runner)
    here, there = threading.get_ident(), set[int]()
    numbers: list[int] = []
    done = asyncio.Event()

    def back(number: int) -> None:
        assert threading.get_ident() == here
        numbers.append(number)
        if number == CALLS - 1:
            done.set()

    def over(number: int) -> None:
        there.add(threading.get_ident())
        runner.post(lambda: back(number))

    for number in range(CALLS):
        runner.engine(partial(over, number))
    await asyncio.wait_for(done.wait(), WAIT_S)
    assert numbers == list(range(CALLS))
    assert len(there) == 1
    assert here not in there
    engine.stop()


async def test_slow_calls_leave_turns_to_others(monkeypatch) -> None:
    monkeypatch.setattr("actonce.server.thread_runner.TURN_S", 0)
    box, numbers = Mailbox(asyncio.get_running_loop()), list[int]()
    for number in range(2):
        box.put(partial(numbers.append, number))
    for expected in ([0], [0, 1]):
        await asyncio.sleep(0)
        assert numbers == expected


async def test_a_crowd_of_calls_leaves_turns_to_others(monkeypatch) -> None:
    monkeypatch.setattr("actonce.server.thread_runner.TURN_S", WAIT_S)
    box, numbers = Mailbox(asyncio.get_running_loop()), list[int]()
    for number in range(2 * TURN_MAX):
        box.put(partial(numbers.append, number))
    await asyncio.sleep(0)
    assert len(numbers) == TURN_MAX
    await asyncio.sleep(0)
    assert numbers == list(range(2 * TURN_MAX))


async def test_a_job_runs_here_and_is_cancelled_from_there() -> None:
    runner = ThreadRunner()
    engine = Engine(runner)
    begun, cancelled = asyncio.Event(), asyncio.Event()
    handles = []

    async def job() -> None:
        begun.set()
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            cancelled.set()
            raise

    engine.call(lambda: handles.append(runner.start(job)))
    await asyncio.wait_for(begun.wait(), WAIT_S)
    engine.call(lambda: handles[0].cancel())
    engine.call(lambda: handles[0].cancel())
    await asyncio.wait_for(cancelled.wait(), WAIT_S)
    engine.stop()


async def test_a_job_has_no_context_of_whoever_woke_the_engine() -> None:
    runner = ThreadRunner()
    engine = Engine(runner)
    request, found = ContextVar("request", default="none"), asyncio.Queue[str]()

    async def job() -> None:
        found.put_nowait(request.get())

    def begin() -> None:
        runner.start(job)

    request.set("of another")
    runner.engine(begin)
    assert await asyncio.wait_for(found.get(), WAIT_S) == "none"
    engine.stop()


async def test_after_handlers_runs_behind_the_next_call_of_a_resumed_handler() -> None:
    runner = ThreadRunner()
    engine = Engine(runner)
    resumed = asyncio.get_running_loop().create_future()
    calls = []
    ended = asyncio.Event()

    def last() -> None:
        calls.append("after")
        runner.post(ended.set)

    def release() -> None:
        runner.post(lambda: resumed.set_result(None))
        runner.after_handlers(last)

    engine.call(release)
    await resumed
    runner.engine(lambda: calls.append("handler"))
    await asyncio.wait_for(ended.wait(), WAIT_S)
    assert calls == ["handler", "after"]
    engine.stop()


async def test_the_handle_of_a_finished_job_keeps_no_context_variables_alive() -> None:
    runner = ThreadRunner()
    variable = ContextVar("variable")
    values = asyncio.Queue()

    async def job() -> None:
        value = asyncio.Event()
        variable.set(value)
        values.put_nowait(weakref.ref(value))

    handle = runner.start(job)
    value = await asyncio.wait_for(values.get(), WAIT_S)
    await runner.close()
    assert value() is None
    handle.cancel()


async def test_a_job_cancelled_before_its_first_step_still_gets_to_report_its_end() -> None:
    runner = ThreadRunner()
    engine = Engine(runner)
    went_on, ended = False, asyncio.Event()

    async def job() -> None:
        nonlocal went_on
        try:
            await asyncio.sleep(0)
            await asyncio.Event().wait()
            went_on = True
        finally:
            ended.set()

    engine.call(lambda: runner.start(job).cancel())
    await asyncio.wait_for(ended.wait(), WAIT_S)
    await runner.close()
    assert not went_on
    engine.stop()


async def test_closing_cancels_what_still_runs() -> None:
    runner = ThreadRunner()
    engine = Engine(runner)
    begun, ended = asyncio.Event(), asyncio.Event()

    async def job() -> None:
        begun.set()
        try:
            await asyncio.Event().wait()
        finally:
            ended.set()

    engine.call(partial(runner.start, job))
    await asyncio.wait_for(begun.wait(), WAIT_S)
    await runner.close()
    assert ended.is_set()
    engine.stop()


async def test_closing_ends_what_a_plain_function_waits_for() -> None:
    runner = ThreadRunner()
    engine = Engine(runner)
    begun, errors, ended = asyncio.Event(), list[str](), threading.Event()

    async def answer() -> None:
        begun.set()
        await asyncio.Event().wait()

    def work(run_async: RunAsync) -> None:
        for _ in range(2):
            try:
                run_async(answer)
            except BaseException as error:
                errors.append(type(error).__name__)
        ended.set()

    async def job() -> None:
        await runner.plain(work)

    engine.call(partial(runner.start, job))
    await asyncio.wait_for(begun.wait(), WAIT_S)
    await runner.close()
    assert await asyncio.to_thread(ended.wait, WAIT_S)
    assert errors == ["CancelledError", "GateClosed"]
    engine.stop()


async def test_a_closed_loop_takes_no_calls() -> None:
    loop = asyncio.new_event_loop()
    box = Mailbox(loop)
    loop.close()
    box.put(lambda: pytest.fail("ran"))


async def test_a_call_that_raises_does_not_lose_those_after_it() -> None:
    loop, seen = asyncio.get_running_loop(), asyncio.Event()
    errors: list[object] = []
    loop.set_exception_handler(lambda _, context: errors.append(context.get("exception")))
    box = Mailbox(loop)

    def bad() -> None:
        raise ValueError("planted")

    box.put(bad)
    box.put(lambda: None)
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    box.put(seen.set)
    await asyncio.wait_for(seen.wait(), WAIT_S)
    loop.set_exception_handler(None)
    assert [str(error) for error in errors] == ["planted"]


async def test_batched_calls_keep_their_order_and_arrive_after_any_pause() -> None:
    loop = asyncio.get_running_loop()
    mailbox = Mailbox(loop)
    arrived = asyncio.Queue()

    def send(puts) -> None:
        for number, put in enumerate(puts):
            put(partial(arrived.put_nowait, number))

    for pause in range(30):
        puts = [mailbox.put_batched, mailbox.put, mailbox.put_batched][pause % 3 :]
        loop.call_later(pause * BATCH_S / 10, send, puts)
        async with asyncio.timeout(WAIT_S):
            assert [await arrived.get() for _ in puts] == list(range(len(puts)))


@pytest.mark.parametrize(("gap_s", "polls"), [(2 * BATCH_S, False), (BATCH_S / 2, True)])
async def test_a_mailbox_polls_only_for_batched_calls_that_come_often(monkeypatch, gap_s, polls) -> None:
    loop = Mock(wraps=asyncio.get_running_loop())
    clock = Mock()
    monkeypatch.setattr("actonce.server.thread_runner.time", clock)
    mailbox = Mailbox(loop)
    for number in range(3):
        clock.monotonic.return_value = number * gap_s
        arrived = asyncio.Event()
        mailbox.put_batched(arrived.set)
        await asyncio.wait_for(arrived.wait(), WAIT_S)
    assert loop.call_later.called is polls
