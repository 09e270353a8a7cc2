"""Types pass through every interface."""

import inspect
import subprocess
import sys
from pathlib import Path

import pytest

from actonce import Context, Effect, Replica, Step, SyncContext
from actonce.client import operations
from actonce.engine.context import SpawnOptions
from actonce.features.effects.options import EffectOptions
from actonce.features.steps.options import StepOptions
from actonce.testing import Harness, harness

USES = Path(__file__).with_name("typed_uses.py")


@pytest.mark.slow
def test_mypy_accepts_the_right_uses_and_reports_each_wrong_one():
    command = [sys.executable, "-m", "mypy", "--strict", str(USES)]
    report = subprocess.run(command, cwd=USES.parents[2], capture_output=True, text=True)
    assert report.returncode == 0, report.stdout + report.stderr


@pytest.mark.parametrize(
    ("function", "options"),
    [
        (Step, StepOptions),
        (Effect, EffectOptions),
        (Context.spawn, SpawnOptions),
        (SyncContext.spawn, SpawnOptions),
        (Replica.submit, operations.SubmitOptions),
        (Harness.submit, harness.SubmitOptions),
    ],
)
def test_the_overloads_know_every_option(function, options):
    """A checker would refuse an option that only the implementation has."""
    parameters = inspect.signature(function).parameters.values()
    keywords = {parameter.name for parameter in parameters if parameter.kind is parameter.KEYWORD_ONLY}
    assert keywords - {"returns"} == options.__optional_keys__
