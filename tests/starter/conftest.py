"""The project that `actonce init --web` writes."""

import importlib
import sys

import pytest
from click.testing import CliRunner

from actonce.cli.main import commands


@pytest.fixture
def load(tmp_path, monkeypatch):
    """Imports a module of a new project anew, as after a deploy."""

    def forget():
        for name in [name for name in sys.modules if name.partition(".")[0] == "app"]:
            del sys.modules[name]

    def load(name):
        forget()
        return importlib.import_module(name)

    assert CliRunner().invoke(commands, ["init", "--web", str(tmp_path)]).exit_code == 0
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    for name in ("OPENAI_API_KEY", "OPENAI_BASE_URL", "SHOP_URL"):
        monkeypatch.delenv(name, raising=False)
    yield load
    forget()
