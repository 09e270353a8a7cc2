"""The project that `actonce init --web` writes."""

import importlib
import shutil
import sys

import pytest
from click.testing import CliRunner
from tests.marks import require
from tests.starter.provider import Provider

from actonce.cli.main import commands


@pytest.fixture(scope="session")
def new_project(tmp_path_factory):
    folder = tmp_path_factory.mktemp("project")
    assert CliRunner().invoke(commands, ["init", "--web", str(folder)]).exit_code == 0
    return folder


@pytest.fixture
def load(new_project, tmp_path, monkeypatch):
    """Imports a module of a new project anew, as after a deploy."""

    def forget():
        for name in [name for name in sys.modules if name.partition(".")[0] == "app"]:
            del sys.modules[name]

    def load(name):
        forget()
        return importlib.import_module(name)

    shutil.copytree(new_project, tmp_path, dirs_exist_ok=True)
    # The SDK's exporter would retry in a thread, and a Harness does not move its clock while a thread works.
    monkeypatch.setenv("OPENAI_AGENTS_DISABLE_TRACING", "1")
    if "agents" in sys.modules:
        sys.modules["agents"].set_tracing_disabled(True)
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    for name in (
        "OPENAI_API_KEY",
        "OPENAI_BASE_URL",
        "SHOP_URL",
        "PROVIDER",
        "MODEL",
        "SPARE_PROVIDER",
        "SPARE_MODEL",
        "SPARE_BASE_URL",
        "SPARE_API_KEY",
        "DAILY_MODEL_CALLS",
        "DAILY_USER_CALLS",
        "CONTEXT_CHARS",
    ):
        monkeypatch.delenv(name, raising=False)
    yield load
    forget()


@pytest.fixture
def provider(load, monkeypatch):
    """The server of the project's model."""
    require("openai")
    with Provider() as server:
        monkeypatch.setenv("OPENAI_BASE_URL", server.url)
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        yield server
