"""Settings for all tests.

- Tests marked `slow` run only when `-m` selects them or their file is named on the command line.
- Tests marked `soak` run only when `-m` names that mark, or with `-m "not gate"`.
- `-m gate` selects what `.ci/run` runs, and `-m "not gate"` the rest: see `plugins/gate.py`.
- `-m sample` selects a part of the quick tests: see `plugins/sample.py`.
- `--seeds` selects the seeded tests of every tier, and no others: see `plugins/seeds.py`.
- `--without-bugs` selects the tests of planted bugs of every tier, and no others: see `plugins/planting.py`.
- `--loop uvloop` and `--loop eager` run the tests on another event loop: see `plugins/loops.py`.
- A `Harness` starts at a fixed time: see `plugins/harness_start.py`.
- A simulation's clock waits for anyio's worker threads: see `plugins/worker_threads.py`.
- A test's app does not include the other test files: see `plugins/own_module.py`.
- No test is given the ports of the stored cells: see `plugins/fixed_ports.py`.
- A simulated engine that raises fails the test: a real one would have stopped, whatever the test saw afterwards.
- The garbage collector runs less often. A simulation makes many objects and few cycles, so a collection every 700
  objects takes a tenth of its time. (Not `gc.freeze`: Hypothesis asks the collector for the referrers of its inputs.)
- Hypothesis has no deadlines, because a busy machine is no failure, and prints how to repeat a failure.
"""

import contextlib
import fcntl
import gc
import signal
from collections.abc import Generator, Iterator
from typing import Any

import pytest
from hypothesis import HealthCheck, settings
from tests.agents import races_allowed
from tests.plugins import (
    app_digest,
    click_help,
    costs,
    fixed_ports,
    forks,
    gate,
    harness_start,
    loops,
    modes,
    own_module,
    planting,
    sample,
    seeds,
    time_budget,
    worker_threads,
)

from actonce.sim.cluster import Cluster

OBJECTS_BETWEEN_COLLECTIONS = 50_000

pytest.register_assert_rewrite("tests.simulation.archive.scenarios")
gc.set_threshold(OBJECTS_BETWEEN_COLLECTIONS, 20, 20)

settings.register_profile("tests", deadline=None, print_blob=True, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("tests")

if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:  # in the background job of a shell; our children would inherit it
    signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_addoption(pluginmanager: pytest.PytestPluginManager) -> None:
    pluginmanager.register(app_digest)
    pluginmanager.register(click_help)
    pluginmanager.register(costs)
    pluginmanager.register(fixed_ports)
    pluginmanager.register(forks)
    pluginmanager.register(gate)
    pluginmanager.register(harness_start)
    pluginmanager.register(worker_threads)
    pluginmanager.register(loops)
    pluginmanager.register(modes)
    pluginmanager.register(own_module)
    pluginmanager.register(planting)
    pluginmanager.register(sample)
    pluginmanager.register(seeds)
    pluginmanager.register(time_budget)


@pytest.hookimpl(wrapper=True)
def pytest_xdist_auto_num_workers() -> Generator[None, int, int]:
    """One more than there are cores, since a third of the tests' time is spent waiting for sockets and processes."""
    return (yield) + 1


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector):
    """Let one worker at a time import a test file, so that the first compiles it and the others find its bytecode."""
    if not isinstance(collector, pytest.Module):
        return (yield)
    with collector.path.open() as file:
        with contextlib.suppress(OSError):  # NFS refuses this lock
            fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    """Drop the logs of tests that pass. Actonce's plugin would list the mistakes that they make on purpose."""
    report = yield
    if report.passed:
        report.sections = [section for section in report.sections if not section[0].startswith("Captured log")]
    return report


def pytest_report_header(config: pytest.Config) -> list[str]:
    if config.option.markexpr or config.option.seeds or config.option.without_bugs:
        return []
    return ["slow tests: only those of files named on the command line; `pytest -m slow` runs them all"]


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselect the long tests that were not asked for. `-m "not slow"` in `addopts` would also apply to named files."""
    marks = config.option.markexpr
    named = {(config.invocation_params.dir / argument.partition("::")[0]).resolve() for argument in config.args}
    selected = []
    deselected = []
    for item in items:
        if config.option.without_bugs:
            is_wanted = planting.plants_a_bug(item)
        elif config.option.seeds:
            is_wanted = seeds.takes_seeds(item)
        elif item.get_closest_marker("soak") is not None:
            is_wanted = "soak" in marks or "not gate" in marks
        elif item.get_closest_marker("slow") is not None:
            is_wanted = bool(marks) or item.path.resolve() in named
        else:
            is_wanted = True
        (selected if is_wanted else deselected).append(item)
    config.hook.pytest_deselected(items=deselected)
    items[:] = selected


@pytest.fixture
def anyio_backend() -> str:
    """Async tests run on asyncio; one that is about another event loop names it."""
    return "asyncio"


@pytest.fixture
def frozen_heap() -> Iterator[None]:
    """For a test that calls `gc.collect()` often: each call would walk over all that pytest has collected."""
    gc.freeze()
    yield
    gc.unfreeze()


@pytest.fixture
def no_collections() -> Iterator[None]:
    """For a test that counts calls: a collection would add those of the finalizers of earlier tests' garbage."""
    gc.disable()
    yield
    gc.enable()


@pytest.fixture
def allow_races() -> Iterator[None]:
    """For a test whose subject is a racing pop or overwrite of shared memory, or its replay."""
    with races_allowed():
        yield


@pytest.fixture(autouse=True)
def no_engine_raises(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Except where a test says that one does: `pytest.mark.engine_raises`."""
    raised: list[str] = []
    broken = Cluster._broken

    def note(self: Cluster, loop: Any, context: dict[str, Any]) -> None:
        raised.append(f"{context['message']}: {context.get('exception')!r}")
        broken(self, loop, context)

    monkeypatch.setattr(Cluster, "_broken", note)
    yield
    if request.node.get_closest_marker("engine_raises") is None:
        assert not raised
