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
