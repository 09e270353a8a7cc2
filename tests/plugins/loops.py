"""`--loop uvloop` and `--loop eager` run the tests on the event loops that a program may embed a replica in.

Both replace the loop that `asyncio.run` and the async tests get. `eager` also sets its task factory on the loops of the
simulator and of `Harness`, which cannot be uvloop's. Processes that a test starts keep asyncio's own loop. So does
an engine, with its transports and lock services, whose tests therefore need not pass on uvloop.
"""

import asyncio

import pytest

from actonce.sim.loop import VirtualLoop
from actonce.testing.loop import ManualLoop


def eager_loop():
    loop = asyncio.SelectorEventLoop()
    loop.set_task_factory(asyncio.eager_task_factory)
    return loop


def uvloop_loop():
    import uvloop

    return uvloop.new_event_loop()


LOOPS = {"asyncio": asyncio.SelectorEventLoop, "eager": eager_loop, "uvloop": uvloop_loop}


def pytest_addoption(parser):
    parser.addoption("--loop", choices=list(LOOPS), default="asyncio", help="the event loop of the tests")


def pytest_configure(config):
    name = config.option.loop
    if name == "asyncio":
        return
    patch = pytest.MonkeyPatch()
    config.add_cleanup(patch.undo)
    patch.setattr(asyncio, "new_event_loop", LOOPS[name])
    patch.setattr(asyncio.events, "new_event_loop", LOOPS[name])
    if name == "eager":
        for loop_class in (VirtualLoop, ManualLoop):
            patch.setattr(loop_class, "__init__", with_eager_tasks(loop_class.__init__))


def with_eager_tasks(init):
    def init_eagerly(loop, *args, **options):
        init(loop, *args, **options)
        loop.set_task_factory(asyncio.eager_task_factory)

    return init_eagerly
