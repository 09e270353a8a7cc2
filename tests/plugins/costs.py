"""Measures the CPU time of each case.

`--costs N` lists the N test files that took the most CPU time, and the N that waited longest.
`--record-durations CHECKOUT` merges the time of each case that passes into that checkout's `tests/durations.json`.
"""

import json
import os
import resource
from collections import Counter
from pathlib import Path

import pytest

DURATIONS = "tests/durations.json"


def read_durations(checkout):
    """Return the recorded CPU seconds, by file and then by case."""
    path = Path(checkout, DURATIONS)
    return json.loads(path.read_text()) if path.exists() else {}


def record_durations(checkout, seconds):
    """Add or replace the times of these cases, given by their node ids. Forget the files that no longer exist."""
    durations = read_durations(checkout)
    for node_id, cpu_s in seconds.items():
        file, _, name = node_id.partition("::")
        durations.setdefault(file, {})[name] = round(cpu_s, 2)
    existing = {file: cases for file, cases in durations.items() if Path(checkout, file).exists()}
    Path(checkout, DURATIONS).write_text(json.dumps(existing, indent=0, sort_keys=True) + "\n")


def cpu_seconds():
    """Of this process, and of the descendants whose end was waited for."""
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return sum(usage.ru_utime + usage.ru_stime for usage in usages)


def pytest_addoption(parser):
    default = os.environ.get("TEST_COSTS", "0")  # PYTEST_ADDOPTS would also reach suites that lack this option
    parser.addoption("--costs", type=int, default=default, metavar="N", help="list the N costliest test files")
    parser.addoption("--record-durations", metavar="CHECKOUT", help=f"write each case's CPU time into its {DURATIONS}")


def pytest_configure(config):
    if config.option.costs > 0 or config.option.record_durations:
        config.pluginmanager.register(Costs(config.option.costs, config.option.record_durations))


class Costs:
    def __init__(self, count, checkout):
        self._count = count
        self._checkout = checkout
        self._cpu = Counter()
        self._wall = Counter()
        self._cpu_by_case = Counter()
        self._cut_short = set()
        """The cases that have failed or were skipped, whose time says nothing."""
        self._reported_s = 0.0

    def pytest_runtest_logstart(self):
        self._reported_s = cpu_seconds()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self):
        """Runs in the worker. The report carries the figure to the process that prints."""
        report = yield
        before, self._reported_s = self._reported_s, cpu_seconds()
        report.cpu_s = self._reported_s - before
        return report

    def pytest_runtest_logreport(self, report):
        cpu_s = getattr(report, "cpu_s", 0.0)  # a worker that crashed has sent none
        self._cpu[report.fspath] += cpu_s
        self._wall[report.fspath] += report.duration
        self._cpu_by_case[report.nodeid] += cpu_s
        if not report.passed:
            self._cut_short.add(report.nodeid)

    def pytest_terminal_summary(self, terminalreporter):
        if self._count:
            self._list_files(terminalreporter, "most CPU time", self._cpu)
            self._list_files(terminalreporter, "longest waits", self._wall - self._cpu)
        if self._checkout:
            passed = {case: cpu_s for case, cpu_s in self._cpu_by_case.items() if case not in self._cut_short}
            record_durations(self._checkout, passed)

    def _list_files(self, terminalreporter, title, seconds):
        terminalreporter.section(f"files with the {title}, of {seconds.total():.0f} s in all")
        for file, _ in seconds.most_common(self._count):
            terminalreporter.line(f"{self._wall[file]:7.1f} s wall {self._cpu[file]:7.1f} s CPU  {file}")
