"""Runs inside the release's pytest: lets its tests import what has moved, and writes down each outcome."""

import importlib
import inspect
import json
import pkgutil
import sys
import tomllib
from importlib.machinery import ModuleSpec
from pathlib import Path

import pytest

DIFFERENCES = tomllib.loads(Path(__file__).with_name("differences.toml").read_text())
MOVED = DIFFERENCES["moved"]
outcomes = {}


class MovedModules:
    """An import finder and loader. A moved package takes its modules along."""

    def find_spec(self, name, path, target=None):
        for old, new in MOVED.items():
            if name == old or name.startswith(f"{old}."):
                return ModuleSpec(name, self, loader_state=new + name.removeprefix(old))
        return None

    def create_module(self, spec):
        return None

    def exec_module(self, module):
        sys.modules[module.__name__] = importlib.import_module(module.__spec__.loader_state)


def restore_moved_names():
    for old, new in DIFFERENCES["moved_names"].items():
        module, _, name = old.rpartition(".")
        setattr(importlib.import_module(module), name, pkgutil.resolve_name(new))


sys.meta_path.insert(0, MovedModules())
restore_moved_names()


def pytest_addoption(parser):
    parser.addoption(
        "--edited-in", type=Path, metavar="CHECKOUT", help="outside tests/docs, run only the tests that it has edited"
    )


def is_unedited(item, checkout):
    """Whether the checkout has the same file with the same text of this test, and so runs it among its own tests."""
    file = checkout / item.nodeid.partition("::")[0]
    return file.exists() and inspect.getsource(item.function) in file.read_text()


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items):
    """With `--edited-in`, leave out the unedited tests. Their outcome is None."""
    checkout = config.option.edited_in
    if checkout is None:
        return
    for item in items:
        reads_the_manual = item.nodeid.startswith("tests/docs/")  # its examples are the release's, whatever its text
        if not reads_the_manual and is_unedited(item, checkout):
            outcomes[item.nodeid] = None
    items[:] = [item for item in items if item.nodeid not in outcomes]


def pytest_runtest_logreport(report):
    if report.when == "call" and report.passed:
        outcomes[report.nodeid] = {"passed": True}
    elif report.failed:
        outcomes[report.nodeid] = {"passed": False, "error": report.longreprtext}


def pytest_exception_interact(call, report):
    """Also called for a file that cannot be collected, whose `ImportError` is the cause of pytest's own."""
    error = call.excinfo.value
    if report.when == "collect":
        error = error.__cause__ or error
    missing = error.name if isinstance(error, ImportError) else None
    outcomes[report.nodeid] = {"passed": False, "error": f"{type(error).__name__}: {error}", "missing": missing}


def pytest_sessionfinish():
    Path("outcomes.json").write_text(json.dumps(outcomes))
