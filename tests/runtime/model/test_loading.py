"""From a target on the command line to an agent; what cannot be loaded is one sentence."""

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from actonce.core.errors import ConfigError
from actonce.model.loading import load_agent

AGENT = """
import os
from actonce import Agent, Context
agent = Agent("kevin")

@agent.task("echo")
async def echo(ctx: Context, value: object) -> object:
    return value
"""


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A current folder with bot.py in it; what is imported from there is forgotten again."""
    (tmp_path / "bot.py").write_text(AGENT)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", list(sys.path))
    monkeypatch.delitem(sys.modules, "bot", raising=False)  # of another test
    modules = set(sys.modules)
    yield tmp_path
    for name in set(sys.modules) - modules:
        del sys.modules[name]


@pytest.mark.parametrize("target", ["bot:agent", "bot.py:agent", "./bot.py:agent"])
def test_an_agent_is_found(folder: Path, target: str) -> None:
    assert sorted(load_agent(target).tasks) == ["echo"]


def test_a_file_elsewhere_sees_its_neighbours(folder: Path) -> None:
    (folder / "deep").mkdir()
    (folder / "deep" / "neighbour.py").write_text("NAME = 'found'")
    (folder / "deep" / "other.py").write_text("from actonce import Agent\nimport neighbour\na = Agent(neighbour.NAME)")
    assert load_agent("deep/other.py:a").name == "found"


@pytest.mark.parametrize(
    ("target", "source", "sentence"),
    [
        ("bot", "", "'bot' does not name an agent: write MODULE:AGENT or path/file.py:AGENT"),
        ("nowhere:agent", "", "there is no module 'nowhere' in {folder} or among the installed ones"),
        ("bot.nowhere:agent", "", "there is no module 'bot.nowhere' in"),
        ("deep/nowhere.py:agent", "", "there is no file deep/nowhere.py"),
        ("deep/bot:agent", "", "'deep/bot' is not the name of a module; a file is written with its .py"),
        ("bot:agnet", "", "bot has no 'agnet'; its agents are: agent"),
        ("bot:os", "", "bot:os is of type module, not an actonce.Agent; its agents are: agent"),
        ("broken:agent", "agent = 1", "broken:agent is of type int, not an actonce.Agent; there is no agent in it"),
        ("broken:agent", "import os\nagent = (", "broken.py, line 2: '(' was never closed"),
        ("broken.py:agent", "x = 1\n\ny = x.z\n", "broken.py, line 3: AttributeError: 'int' object has no attribute"),
        ("broken:agent", "import no_such_thing", "broken.py, line 1: ModuleNotFoundError: No module named"),
        ("broken:agent", "from actonce import Agent\nAgent('A B')", "broken.py, line 2: 'A B' cannot name an agent"),
        ("broken:agent", "raise SystemExit(3)", "broken.py, line 1: SystemExit: 3"),
    ],
)
def test_what_cannot_be_loaded_is_one_sentence(folder: Path, target: str, source: str, sentence: str) -> None:
    (folder / "broken.py").write_text(source)
    with pytest.raises(ConfigError) as caught:
        load_agent(target)
    assert sentence.format(folder=folder) in str(caught.value)
    assert "\n" not in str(caught.value)
