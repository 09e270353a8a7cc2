"""The option `--costs N`: lists the N test files that took the most CPU time, and the N that waited longest."""

import os
from collections import Counter

import pytest


def cpu_seconds():
    """Of this process, and of the descendants whose end was waited for."""
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


def pytest_addoption(parser):
    default = os.environ.get("TEST_COSTS", "0")  # PYTEST_ADDOPTS would also reach suites that lack this option
    parser.addoption("--costs", type=int, default=default, metavar="N", help="list the N costliest test files")


def pytest_configure(config):
    if config.option.costs > 0:
        config.pluginmanager.register(Costs(config.option.costs))


class Costs:
    def __init__(self, count):
        self._count = count
        self._cpu = Counter()
        self._wall = Counter()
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
        self._cpu[report.fspath] += getattr(report, "cpu_s", 0.0)  # a worker that crashed has sent none
        self._wall[report.fspath] += report.duration

    def pytest_terminal_summary(self, terminalreporter):
        for title, seconds in ("most CPU time", self._cpu), ("longest waits", self._wall - self._cpu):
            terminalreporter.section(f"files with the {title}, of {seconds.total():.0f} s in all")
            for file, _ in seconds.most_common(self._count):
                terminalreporter.line(f"{self._wall[file]:7.1f} s wall {self._cpu[file]:7.1f} s CPU  {file}")
