"""The pytest plugin. pytest loads it in every project beside Actonce, so the runtime is imported only on first use."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from actonce.model.agent import Agent
    from actonce.testing import Harness

_ALLOWED = "`# replay: ok`"


@pytest.fixture
def run_agent() -> Iterator[Callable[..., Harness]]:
    """`run_agent(agent, **options)` starts an `actonce.testing.Harness`, which is closed when the test ends."""
    from actonce.testing import Harness

    with ExitStack() as harnesses:

        def run(agent: Agent, **options: Any) -> Harness:
            return harnesses.enter_context(Harness(agent, **options))

        yield run


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """List what the detector has logged in tests that passed, since pytest hides their logs."""
    logs = (report.caplog for report in terminalreporter.stats.get("passed", ()) if hasattr(report, "caplog"))
    found = dict.fromkeys(line.split(maxsplit=2)[-1] for log in logs for line in log.splitlines() if _ALLOWED in line)
    if found:
        terminalreporter.section("lines that a replay would get wrong")
        terminalreporter.line("\n".join(found))
