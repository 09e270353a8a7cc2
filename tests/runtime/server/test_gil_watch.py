"""The watchdog finds the run for which a library's thread works. `tests/lab/test_gil.py` has real stalls."""

import asyncio
import sys
import threading

import anyio.to_thread
import pytest

from actonce.server.gil_watch import GilWatch, _inherited_run


async def in_a_task(function):
    async def call():
        return function()

    return await asyncio.create_task(call())


@pytest.mark.anyio
@pytest.mark.parametrize("elsewhere", [in_a_task, asyncio.to_thread, anyio.to_thread.run_sync])
async def test_work_that_a_handler_hands_on_belongs_to_its_run_and_later_work_does_not(elsewhere):
    run = object()
    owners = []
    loops = {threading.get_ident(): asyncio.get_running_loop()}

    def find_run():
        return _inherited_run(sys._getframe(), loops.get(threading.get_ident()))

    async def job():
        owners.append(await elsewhere(find_run))

    await asyncio.create_task(GilWatch(stall_s=1).track(run, job))
    await job()
    assert owners == [run, None]
