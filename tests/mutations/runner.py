"""A pytest plugin that collects the tests once, and runs them in a fork for each mutation."""

import multiprocessing
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass
from itertools import zip_longest
from typing import Any

import pytest
from tests.mutations.source import Mutation, apply, watch
from tests.plugins.planting import plants_a_bug

HANG_FACTOR = 4
HANG_EXTRA_S = 3.0
"""A test hangs if it takes this much more CPU time than `HANG_FACTOR` times its usual."""


@dataclass(frozen=True)
class Profile:
    """What a test does on the intact code."""

    cpu_s: float
    differences: dict[str, int]
    """For each mutation, how often it would have made a difference."""


class Runner:
    """Finds a test that fails for each mutation."""

    def __init__(self, mutations: list[Mutation]) -> None:
        self.mutations = mutations
        self.survivors: list[Mutation] = []
        self._profiles: dict[pytest.Item, Profile] = {}
        self._has_failed = False

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed:
            raise session.Failed("a test file cannot be collected")
        # The others expect a fault, so their failure would not mean that they have found one.
        items = [item for item in session.items if not plants_a_bug(item) and not item.get_closest_marker("xfail")]
        for item, profile in zip(items, _in_fork(self._profile, items), strict=True):
            if profile is None:
                pytest.exit(f"{item.nodeid} fails without a mutation")
            self._profiles[item] = profile
        print(f"{len(items)} tests pass without a mutation", flush=True)
        for mutation in self.mutations:
            print(f"{mutation}\n    {self._judge(mutation)}", flush=True)
        return True

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._has_failed |= report.failed

    @pytest.hookimpl(tryfirst=True)
    def pytest_report_teststatus(self) -> tuple[str, str, str]:
        """Print nothing for a single test."""
        return "", "", ""

    def _judge(self, mutation: Mutation) -> str:
        items = self._candidates(mutation)
        with closing(_in_fork(self._try, mutation, items)) as results:
            failure = next(((item, result) for item, result in zip_longest(items, results) if not result), None)
        if failure is None:
            self.survivors.append(mutation)
            return f"SURVIVES the {len(items)} tests in which it makes a difference"
        item, result = failure
        if list(_in_fork(self._try, None, [item])) != [True]:
            pytest.exit(f"{item.nodeid} fails on its own, without a mutation")
        return f"{'hangs' if result is None else 'fails'} {item.nodeid}"

    def _candidates(self, mutation: Mutation) -> list[pytest.Item]:
        """List the tests that a mutation can affect. Files take turns by CPU time, each with its cheapest first."""
        items = [item for item, profile in self._profiles.items() if mutation.name in profile.differences]
        spent_s = Counter()
        ranks = {}
        for item in sorted(items, key=lambda item: self._profiles[item].cpu_s):
            spent_s[item.path] += self._profiles[item].cpu_s
            ranks[item] = spent_s[item.path]
        return sorted(items, key=ranks.get)

    def _profile(self, items: list[pytest.Item]) -> Iterator[Profile | None]:
        differences = watch(self.mutations)
        for item in items:
            differences.clear()
            started = time.process_time()
            yield Profile(time.process_time() - started, dict(differences)) if self._passes(item) else None

    def _try(self, mutation: Mutation | None, items: list[pytest.Item]) -> Iterator[bool]:
        if mutation is not None:
            apply(mutation)
        for item in items:
            signal.setitimer(signal.ITIMER_PROF, self._profiles[item].cpu_s * HANG_FACTOR + HANG_EXTRA_S)
            yield self._passes(item)

    def _passes(self, item: pytest.Item) -> bool:
        self._has_failed = False
        item.ihook.pytest_runtest_protocol(item=item, nextitem=None)
        return not self._has_failed


def _in_fork(generate: Callable[..., Iterator[Any]], *arguments: object) -> Iterator[Any]:
    """Run a generator in a fork of this process, and yield its values until it ends or runs out of CPU time."""
    context = multiprocessing.get_context("fork")
    reader, writer = context.Pipe(duplex=False)

    def send_all() -> None:
        for value in generate(*arguments):
            writer.send(value)

    process = context.Process(target=send_all)
    process.start()
    writer.close()
    try:
        with reader, suppress(EOFError):
            while True:
                yield reader.recv()
        process.join()
        if process.exitcode not in (0, -signal.SIGPROF):
            pytest.exit(f"a fork has ended with status {process.exitcode}")
    finally:
        process.kill()
        process.join()
