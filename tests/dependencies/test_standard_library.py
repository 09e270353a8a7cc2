"""Private parts of the standard library, and its error texts, that no test of a feature would miss."""

import asyncio
import os
import selectors
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from types import SimpleNamespace
from typing import Protocol

import pytest
from tests.plugins import forks

from actonce.core.handler_source import HandlerSource
from actonce.core.values.restoring import conforms
from actonce.features.detector import uses
from actonce.features.replay.parallel.branches import _code_of
from actonce.locks.reasons import describe_cause
from actonce.server.engine_thread import _is_from_asyncio
from actonce.sim.loop import VirtualLoop
from actonce.testing.loop import ManualLoop, _active_threads, awaited_frames


@pytest.mark.parametrize("loop_class", [VirtualLoop, ManualLoop])
def test_a_coarse_system_clock_fires_no_virtual_timer_early(loop_class, monkeypatch):
    monkeypatch.setattr(time, "get_clock_info", lambda _: SimpleNamespace(resolution=0.016))
    loop = loop_class()
    fired = []
    loop.call_later(0.001, fired.append, "early")
    loop.call_soon(loop.stop)
    loop.run_forever()
    loop.close()
    assert fired == []


@pytest.mark.anyio
async def test_the_frames_of_a_task_are_followed_into_a_generator_that_closes():
    async def items():
        try:
            yield
        finally:
            await asyncio.sleep(0)

    async def close():
        generator = items()
        await anext(generator)
        await generator.aclose()

    task = asyncio.create_task(close())
    await asyncio.sleep(0)
    assert items.__code__ in [frame.f_code for frame in awaited_frames(task)]
    await task


def test_threads_that_wait_for_work_are_not_active():
    may_end = threading.Event()
    reader, writer = socket.socketpair()
    with reader, writer, selectors.DefaultSelector() as selector, ThreadPoolExecutor() as pool:
        selector.register(reader, selectors.EVENT_READ)
        before = set(threading.enumerate())
        pool.submit(may_end.wait)
        pool.submit(selector.select)
        pool.submit(int).result()
        waiting = {thread.ident for thread in set(threading.enumerate()) - before}
        deadline = time.monotonic() + 10
        while (active := waiting & _active_threads()) and time.monotonic() < deadline:
            may_end.wait(0.01)
        may_end.set()
        writer.send(b"x")
    assert (len(waiting), active) == (3, set())


def test_the_line_that_runs_the_event_loop_is_no_part_of_a_calling_statement():
    async def handler():
        return source.calling_statement()

    source = HandlerSource(handler)
    with asyncio.Runner() as runner:
        first = runner.run(handler())
    second = asyncio.run(handler())
    assert first == second


def test_any_value_conforms_to_a_protocol():
    class Named(Protocol):
        name: str

    assert conforms({"name": "Ada"}, Named)


@pytest.mark.anyio
async def test_a_refusal_at_each_address_of_a_host_is_described_as_one(monkeypatch):
    with socket.socket() as first, socket.socket() as second:
        for closed in (first, second):
            closed.bind(("127.0.0.1", 0))
        found = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", one.getsockname()) for one in (first, second)]
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_: found)
        with pytest.raises(OSError, match="Multiple exceptions") as raised:
            await asyncio.open_connection("localhost", first.getsockname()[1])
    assert describe_cause(raised.value) == "connection refused"


@pytest.mark.anyio
async def test_a_socket_error_inside_asyncio_is_told_from_one_in_a_callback():
    loop = asyncio.get_running_loop()
    errors = asyncio.Queue()
    loop.set_exception_handler(lambda _, context: errors.put_nowait(context["exception"]))
    closed = socket.socket()
    closed.close()
    loop.call_soon(closed.shutdown, socket.SHUT_WR)
    loop.call_soon(lambda: closed.shutdown(socket.SHUT_WR))
    assert [_is_from_asyncio(await errors.get()) for _ in range(2)] == [True, False]


def test_the_function_that_wakes_an_event_loop_is_housekeeping_to_the_detector():
    senders = []

    def note(frame, event, function):
        if event == "c_call" and uses.use_of(function.__qualname__) is uses.Use.NETWORK:
            senders.append(frame.f_code.co_name)

    with closing(asyncio.new_event_loop()) as loop:
        previous = sys.getprofile()
        sys.setprofile(note)
        loop.call_soon_threadsafe(int)
        sys.setprofile(previous)
    [sender] = senders
    assert sender in uses._HOUSEKEEPING


@pytest.mark.anyio
async def test_the_function_of_an_asyncio_task_is_found():
    task = asyncio.create_task(asyncio.sleep(0))
    assert _code_of(task) is asyncio.sleep.__code__
    await task


def test_a_popen_that_adopts_a_forked_process_has_the_attributes_of_any_other(monkeypatch):
    """Trivially so where the tests fork nothing."""
    with subprocess.Popen(["true"]) as started:
        pass
    monkeypatch.setattr(forks.FORKS, "start", lambda call: os.posix_spawnp("true", ["true"], os.environ))
    with subprocess.Popen(["true"]) as adopted:
        pass
    assert vars(adopted).keys() == vars(started).keys()
