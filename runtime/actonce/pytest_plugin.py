"""The pytest plugin. pytest loads it in every project beside Actonce, so the runtime is imported only on first use."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from actonce.model.agent import Agent
    from actonce.testing import Harness

_WARNING = re.compile(r"^\S+ +\S+ (.*will lose a change.*)", re.MULTILINE)
"""A line of a captured log: the level, the logger and the message."""
_EXPLORED = re.compile(r"^explore: (\d+ trials? passed, .*)", re.MULTILINE)


@pytest.fixture
def run_agent() -> Iterator[Callable[..., Harness]]:
    """`run_agent(agent, **options)` starts an `actonce.testing.Harness`, which is closed when the test ends."""
    from actonce.testing import Harness

    with ExitStack() as harnesses:

        def run(agent: Agent, **options: Any) -> Harness:
            return harnesses.enter_context(Harness(agent, **options))

        yield run


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """List what passed tests have explored, and their warnings about replay, since pytest hides their output."""
    passed = [report for report in terminalreporter.stats.get("passed", ()) if hasattr(report, "caplog")]
    if explored := [f"{report.nodeid}: {line}" for report in passed for line in _EXPLORED.findall(report.capstdout)]:
        terminalreporter.section("explored faults")
        terminalreporter.line("\n".join(explored))
    logs = (report.caplog for report in passed)
    found = dict.fromkeys(message for log in logs for message in _WARNING.findall(log))
    if found:
        terminalreporter.section("lines that a replay would get wrong")
        terminalreporter.line("\n".join(found))
