"""The packages import their heavy parts on first use, and neither users nor type checkers can tell."""

import ast
import inspect
import os
import subprocess
import sys

import pytest
from tests.processes import SOURCES

import actonce
import actonce_crdt
from actonce.cli.main import commands
from actonce.core import errors


@pytest.mark.parametrize("package", [actonce, actonce_crdt], ids=lambda package: package.__name__)
def test_a_type_checker_sees_the_names_that_exist(package):
    imports = [node for node in ast.walk(ast.parse(inspect.getsource(package))) if isinstance(node, ast.ImportFrom)]
    declared = {}
    for node in imports:
        exec(ast.unparse(node), {"__package__": package.__name__}, declared)
    exported = set(package.__all__) - {"__version__"}
    assert [name for name in exported if getattr(package, name) is not declared[name]] == []
    assert exported <= set(dir(package))
    assert not hasattr(package, "Misspelt")


def loaded_by(code):
    command = [sys.executable, "-c", f"import sys\n{code}\nprint(*sys.modules)"]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(SOURCES)}
    return set(subprocess.run(command, env=environment, stdout=subprocess.PIPE, text=True, check=True).stdout.split())


@pytest.mark.slow
def test_the_client_loads_only_core():
    loaded = loaded_by("from actonce import Client, SyncClient, Unreachable")
    assert {name.split(".")[1] for name in loaded if name.startswith("actonce.")} == {"client", "core", "rows"}
    assert "pycrdt" not in loaded


def test_help_loads_no_command():
    loaded = loaded_by("from actonce.cli.main import commands\ncommands(['--help'], standalone_mode=False)")
    own = {name.removeprefix("actonce.cli.") for name in loaded if name.startswith("actonce.cli.")}
    assert own == {"main", "groups", "environment", "failure", "stopping", "terminal"}
    assert not loaded & {"rich", "asyncio", "httpcore", "actonce_crdt", "actonce_transports"}


@pytest.mark.slow
def test_everyday_commands_load_no_engine():
    names = sorted(
        set(commands.commands) - {"run", "witness", "dev", "demo", "simulate", "check", "bench", "journal", "report"}
    )
    loaded = loaded_by(f"from actonce.cli.main import commands\n[commands.commands[name] for name in {names}]")
    assert not loaded & {"pycrdt", "actonce.engine.engine"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("names", "unneeded"),
    [
        (["status", "submit", "signal", "dead"], {"rich", "websockets", "actonce_crdt", "actonce.features"}),
        (["journal"], {"rich", "httpcore"}),
    ],
)
def test_a_command_loads_no_library_before_it_needs_it(names, unneeded):
    """Imports are most of the time that a command takes."""
    loaded = loaded_by(f"from actonce.cli.main import commands\n[commands.commands[name] for name in {names}]")
    assert loaded & unneeded == set()


@pytest.mark.slow
def test_public_modules_are_attributes_of_the_package():
    assert "actonce.errors" in loaded_by("import actonce\nactonce.errors.ActonceError, actonce.locks.LockError")


def test_the_errors_module_exports_every_error_of_the_core():
    exported = {}
    exec("from actonce.errors import *", {}, exported)
    assert exported == {
        name: one for name, one in inspect.getmembers(errors, inspect.isclass) if one.__module__ == errors.__name__
    }
