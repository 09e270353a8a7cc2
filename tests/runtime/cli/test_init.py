"""`actonce init`."""

import subprocess
import sys

import pytest
from click.testing import CliRunner
from tests.deploy.image import build_context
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
    assert (tmp_path / name).read_text().splitlines()[0] == "mine"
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


PRIVATE = [
    ".env",
    "agent.secret",
    "web.token",
    "a.key",
    "backup-2030-01-01.actonce",
    "interrupted.actonce.new",
    "actonce-data/a/journal.db",
]
PRIVATE_IN_WEB_PROJECT = ["backups/2030.tar.gz", "before.tar.gz", "before.tar.gz.part", "shop.db"]


def write_private(folder, names):
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text("private")


@pytest.mark.parametrize("has_own_file", [False, True])
@pytest.mark.parametrize(("write", "private"), [(init, PRIVATE), (init_web, PRIVATE + PRIVATE_IN_WEB_PROJECT)])
def test_git_takes_the_whole_project_but_no_secret_token_or_backup(tmp_path, write, private, has_own_file):
    if has_own_file:
        (tmp_path / ".gitignore").write_text("mine")
    assert write(tmp_path).exit_code == 0
    source = set(contents(tmp_path)) - {".env"}
    write_private(tmp_path, private)
    write_private(tmp_path / "app", PRIVATE)
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)
    listing = ["git", "ls-files", "--others", "--exclude-per-directory=.gitignore"]
    assert set(subprocess.check_output(listing, cwd=tmp_path, text=True).splitlines()) == source


def test_no_secret_token_or_backup_goes_to_the_builder_of_the_image(tmp_path):
    project = tmp_path / "project"
    assert init_web(project).exit_code == 0
    source = contents(build_context(project, tmp_path / "before"))
    write_private(project, PRIVATE_IN_WEB_PROJECT)
    for folder in (".", "app", "web/public"):
        write_private(project / folder, PRIVATE)
    assert "app/bot.py" in source
    assert contents(build_context(project, tmp_path / "after")).keys() == source.keys()


def contents(folder):
    return {str(file.relative_to(folder)): file.read_bytes() for file in folder.rglob("*") if file.is_file()}


def test_an_upgrade_replaces_the_wheel_and_the_browser_module_and_keeps_the_edits_of_the_team(tmp_path):
    init_web(tmp_path)
    settings, (wheel,) = tmp_path / "pyproject.toml", (tmp_path / "vendor").iterdir()
    settings.write_text(settings.read_text().replace('"actonce @', '"sqlalchemy",\n    "actonce[otel] @'))
    (tmp_path / "app" / "bot.py").write_text("ours")
    (tmp_path / "vendor" / "ours-1.0-py3-none-any.whl").write_text("ours")
    upgraded = contents(tmp_path)

    old = wheel.rename(wheel.with_name("actonce-0.5.0-py3-none-any.whl"))
    settings.write_text(
        settings.read_text().replace(wheel.name, old.name).replace("packed from", "packed from the old")
    )
    (tmp_path / "web" / "src" / "actonce-chat.js").write_text("old")
    assert CliRunner().invoke(commands, ["init", "--upgrade", str(tmp_path)]).exit_code == 0
    assert contents(tmp_path) == upgraded


@pytest.mark.parametrize("files", [{}, {"pyproject.toml": b"[project]\n\xff"}], ids=["empty", "another project"])
def test_an_upgrade_of_another_folder_changes_nothing(tmp_path, files):
    for name, content in files.items():
        (tmp_path / name).write_bytes(content)
    result = CliRunner().invoke(commands, ["init", "--upgrade", str(tmp_path)])
    assert (result.exit_code, "names no wheel in vendor/" in result.stderr, contents(tmp_path)) == (1, True, files)
