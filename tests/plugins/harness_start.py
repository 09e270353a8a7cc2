"""A plugin that starts the virtual clock of `Harness` and `explore` at a fixed time, unless a test gives `start=`.

The library's default is the real time. With it, a daily limit would begin anew, or a schedule would fire, in the middle
of a test that happens to run at the wrong time of day.
"""

from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from actonce.testing import exploration, harness

START = datetime(2025, 1, 15, 12, 20, tzinfo=UTC)
"""Far from the turn of a day, a week and a month. It is in the past, so the real time never comes near it."""


def pytest_configure(config):
    patch = pytest.MonkeyPatch()
    patch.setattr(harness, "time", SimpleNamespace(time=START.timestamp))
    patch.setattr(exploration, "datetime", SimpleNamespace(now=START.astimezone))
    config.add_cleanup(patch.undo)
