"""`actonce init`."""

import subprocess
import sys

import pytest
from click.testing import CliRunner
from tests.processes import WAIT_S
from tests.release.program import CURRENT

from actonce.cli.main import commands


def init(folder):
    return CliRunner().invoke(commands, ["init", str(folder)])


@pytest.mark.slow
def test_the_agent_passes_its_test_with_a_key_from_the_env_file(tmp_path):
    folder = tmp_path / "my" / "bot"
    assert init(folder).exit_code == 0
    (folder / ".env").write_text("MODEL_KEY=unused\n")
    with (folder / "bot.py").open("a") as bot:
        bot.write('KEY = os.environ["MODEL_KEY"]\n')
    environment = CURRENT.environment(PYTEST_DISABLE_PLUGIN_AUTOLOAD="1", PYTEST_PLUGINS="actonce.pytest_plugin")
    command = [sys.executable, "-P", "-m", "pytest", "-Werror"]
    assert "1 passed" in subprocess.check_output(command, cwd=folder, env=environment, text=True, timeout=WAIT_S)


@pytest.mark.parametrize(("name", "status", "files"), [("bot.py", 1, 1), ("test_bot.py", 1, 1), (".gitignore", 0, 3)])
def test_nothing_is_overwritten(tmp_path, name, status, files):
    (tmp_path / name).write_text("mine")
    assert init(tmp_path).exit_code == status
    assert (tmp_path / name).read_text() == "mine"
    assert len(list(tmp_path.iterdir())) == files


def test_a_folder_that_cannot_be_made_is_named(tmp_path):
    (tmp_path / "file").touch()
    assert "file/bot cannot be written" in init(tmp_path / "file" / "bot").stderr


def init_web(folder):
    return CliRunner().invoke(commands, ["init", "--web", str(folder)])


def test_the_web_project_has_a_short_bot_and_keeps_its_keys_private(tmp_path):
    assert "python3 dev.py" in init_web(tmp_path).stdout
    assert len((tmp_path / "app" / "bot.py").read_text().splitlines()) <= 80
    assert (tmp_path / ".env").stat().st_mode & 0o077 == 0
    assert ".env" in (tmp_path / ".gitignore").read_text().splitlines()
    assert not list(tmp_path.rglob("__pycache__"))


@pytest.mark.parametrize("name", ["README.md", "web", "dev.py"])
def test_no_file_of_the_web_project_is_written_if_one_is_in_the_way(tmp_path, name):
    (tmp_path / name).write_text("mine")
    result = init_web(tmp_path)
    assert (result.exit_code, name in result.stderr) == (1, True)
    assert {file.name: file.read_text() for file in tmp_path.rglob("*") if file.is_file()} == {name: "mine"}


def test_the_web_project_keeps_an_env_file_and_has_git_ignore_it(tmp_path):
    (tmp_path / ".env").write_text("KEY=mine")
    (tmp_path / ".gitignore").write_text("mine")
    assert init_web(tmp_path).exit_code == 0
    assert (tmp_path / ".env").read_text() == "KEY=mine"
    assert (tmp_path / ".gitignore").read_text().startswith("mine\n.env\n")
