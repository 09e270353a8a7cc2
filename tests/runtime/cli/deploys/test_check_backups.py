"""`actonce check --backup` with the files that the releases have written, and with bad input.

`test_check.py` compares the check of a backup with that of its running mesh.
"""

import json
import os
import shutil
import subprocess
import tarfile

import pytest
from tests.marks import others_soak, require
from tests.release.program import CURRENT
from tests.release.rig import FORMATS, HERE, WAIT_S
from tests.release.upgrades import declare_reads

BACKUP = "export.actonce"
WATCHED = """
import sys


def watch(event, arguments):
    if event in ("socket.connect", "socket.getaddrinfo") and arguments[1]:  # port 0 is our own listener's
        with open("trace", "a") as file:
            file.write(f"{event} {arguments}\\n")


sys.addaudithook(watch)
from agent import agent
"""
"""Gives the agent, and leaves a trace of each connection, as the stored agents do of their steps and posts."""
OPEN_TASKS = {"0.2.0": 6, "0.3.0": 5, "0.4.0": 19, "0.5.0": 29, "0.6.0": 13, "0.7.0": 12, "0.8.0": 12}
"""In the backup with that release's new features."""
HELD_OR_TIMED = {"healed/1": "heals", "stuck/1": "heals", "rounds/1": "diverges"}
VERDICTS = {
    "0.4.0": HELD_OR_TIMED,
    "0.5.0": HELD_OR_TIMED,
    "0.6.0": {"differs/1": "diverges", "quote/1": "asks"},
    "0.7.0": {"sealed/1": "differs"},
}
"""Those other than "fits". These tasks were made to be held, or to differ in a replay: see their agents."""


def run(folder, *options, stdin=b"", **variables):
    """Run the check, which must leave neither a trace nor temporary data, and must not change a backup."""
    backups = {file: file.read_bytes() for file in folder.glob("*.actonce") if file.is_file()}
    (folder / "watched.py").write_text(WATCHED)
    (folder / "trace").touch()
    (folder / "temporary").mkdir(exist_ok=True)
    done = subprocess.run(
        [*CURRENT.command, "check", "watched.py:agent", *options],
        cwd=folder,
        env=CURRENT.environment(TMPDIR=str(folder / "temporary"), PYTHONDONTWRITEBYTECODE="1", **variables),
        input=stdin,
        capture_output=True,
        timeout=WAIT_S,
        check=False,
    )
    assert ((folder / "trace").read_text(), os.listdir(folder / "temporary")) == ("", [])
    assert {file: file.read_bytes() for file in backups} == backups
    return done.returncode, done.stdout.decode(), done.stderr.decode()


def verdicts(folder, *options, **variables):
    """The number of open tasks, and the verdicts of those that do not simply fit."""
    status, output, errors = run(folder, "--json", *options, **variables)
    assert output, errors
    report = json.loads(output)
    assert status == (0 if report["ok"] else 1)
    return report["checked"], {row["task"]: row["verdict"] for row in report["findings"]}


def unpack(fixtures, folder):
    """Copy the agent's modules and the backups, of which some are in archives."""
    for file in (*fixtures.glob("*.py"), *fixtures.glob("*.actonce")):
        shutil.copy(file, folder)
    for file in fixtures.glob("*.tar.*"):
        with tarfile.open(file) as archive:
            for name in archive.getnames():
                if name.endswith(".actonce"):
                    (folder / name).write_bytes(archive.extractfile(name).read())


def edit(file, old, new):
    code = file.read_text()
    assert old in code
    file.write_text(code.replace(old, new))


@pytest.mark.slow
@pytest.mark.parametrize("fixtures", others_soak(FORMATS, but=[FORMATS[0]]), ids=lambda one: one.name)
def test_the_agent_of_each_format_fits_its_backup_until_it_is_edited(fixtures, tmp_path):
    unpack(fixtures, tmp_path)
    has_positions = fixtures not in FORMATS[:3]  # without them, a replay cannot tell what a new call comes before
    if has_positions:  # these formats also show that the agent gives a finished post another text
        assert verdicts(tmp_path, "--backup", BACKUP)[1] == {"half/1": "diverges"}
        edit(tmp_path / "agent.py", '"resumed"', '"begun"')
    count, found = verdicts(tmp_path, "--backup", BACKUP)
    assert (count >= 5, found) == (True, {})
    edit(tmp_path / "agent.py", 'await ctx.step("one"', 'await ctx.post("bank", "new"), await ctx.step("one"')
    assert verdicts(tmp_path, "--backup", BACKUP) == (count, {"half/1": "diverges" if has_positions else "unsure"})


@pytest.mark.slow
@pytest.mark.soak
@pytest.mark.parametrize("release", OPEN_TASKS)
def test_the_backups_with_the_features_of_each_release(release, tmp_path):
    for library in ("langgraph", "pydantic_ai", "agents"):
        require(library)
    unpack(HERE / f"release-{release}", tmp_path)
    for module, earlier in {"earlier": "0.2.0", "previous": "0.3.0", "fourth": "0.4.0"}.items():
        shutil.copy(HERE / f"release-{earlier}" / "agent.py", tmp_path / f"{module}.py")
    for module in ("healed", "stuck"):
        shutil.copy(HERE / "release-0.4.0" / "deployed.py", tmp_path / f"{module}.py")
    (tmp_path / "pricing.py").write_text("FEE = 15\nDEPOSIT = 40\n")
    if release == "0.5.0":
        edit(tmp_path / "adapted.py", "# await", "await")
    declare_reads(tmp_path)
    found = verdicts(tmp_path, "--backup", BACKUP, KIT_TELEGRAM="http://127.0.0.1:1")  # declares a channel
    assert found == (OPEN_TASKS[release], VERDICTS.get(release, {}))


@pytest.mark.slow
@pytest.mark.soak
def test_each_cell_has_a_backup_of_its_own(tmp_path):
    unpack(HERE / "release-0.5.0" / "cells", tmp_path)
    shutil.copy(HERE / "release-0.4.0" / "cells" / "agent.py", tmp_path / "fourth.py")
    both = ["--backup=a.actonce", "--backup=b.actonce"]
    assert verdicts(tmp_path, *both) == (35, {})

    edit(tmp_path / "fourth.py", 'await ctx.post("room", f"Pay', 'await ctx.sleep(1); await ctx.post("room", f"Pay')
    people = [*(f"early{number}" for number in range(8)), *(f"late{number}" for number in range(6))]
    assert verdicts(tmp_path, *both, "--kind=chat")[1] == {f"chat/{who}-pay": "diverges" for who in people}

    status, _, errors = run(tmp_path, "--backup=b.actonce", "--kind=talk")
    assert (status, errors) == (
        0,
        "actonce: warning: the cell 'home' was not checked: add its backup with another --backup\n",
    )
    status, output, errors = run(tmp_path, "--backup=b.actonce", "--backup=b.actonce")
    assert (status, output, "are both of the cell 'two'" in errors) == (1, "", True)


@pytest.fixture
def folder(tmp_path):
    for name in ("agent.py", BACKUP):
        shutil.copy(FORMATS[1] / name, tmp_path)
    return tmp_path


def test_the_variables_for_a_running_mesh_are_ignored_and_the_file_may_be_a_pipe(folder):
    variables = {"ACTONCE_AT": "127.0.0.1:1", "ACTONCE_SECRET_FILE": "missing", "ACTONCE_TLS_CERT": "missing"}
    done = run(folder, "--backup=/dev/stdin", "--kind=half", stdin=(folder / BACKUP).read_bytes(), **variables)
    assert done == (0, "open tasks: 1 (fits 1)\n", "")


@pytest.mark.slow
def test_an_explicit_address_is_refused(folder):
    status, _, errors = run(folder, "--backup", BACKUP, "--at=127.0.0.1:1")
    assert (status, errors.splitlines()[-1]) == (2, "Error: --backup takes the place of --at: give only one of them")


@pytest.mark.slow
def test_two_backups_of_one_mesh_are_refused(folder):
    status, output, errors = run(folder, "--backup", BACKUP, "--backup", BACKUP)
    assert (status, output, f"{BACKUP} is a backup of a mesh without cells" in errors) == (1, "", True)


@pytest.mark.slow
def test_the_check_for_cells_says_what_a_backup_cannot_show(folder):
    status, output, _ = run(folder, "--backup", BACKUP, "--cells=2", "--json")
    report = json.loads(output)
    refused = " ".join(row["what"] for row in report["refused"])
    assert (status, "placement='local'" in refused, "have written" in refused) == (1, True, True)
    assert report["unchecked"] == ["some uses are known only to the replica that ran them: also check with --at"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "cause"),
    [
        ("missing", "cannot be read: No such file or directory"),
        ("directory", "cannot be read: Is a directory"),
        ("empty", "was not made by `actonce journal export` or `backup`"),
        ("truncated", "is damaged or was cut off"),
        ("damaged", "is damaged or was cut off"),
    ],
)
def test_a_bad_file_is_refused_before_any_replay(folder, name, cause):
    whole = (folder / BACKUP).read_bytes()
    (folder / "directory").mkdir()
    (folder / "empty").touch()
    (folder / "truncated").write_bytes(whole[: len(whole) // 2])
    (folder / "damaged").write_bytes(whole[:-1000] + whole[-1000:-900].swapcase() + whole[-900:])
    status, output, errors = run(folder, "--backup", BACKUP, "--backup", name)
    assert (status, output, errors.count("\n")) == (1, "", 1)
    assert errors.startswith(f"actonce: {name} {cause}")


@pytest.mark.slow
def test_a_backup_of_another_agent_is_refused(folder):
    edit(folder / "agent.py", 'Agent("kit")', 'Agent("other")')
    error = f"actonce: {BACKUP} holds the journal of agent 'kit', not of 'other'\n"
    assert run(folder, "--backup", BACKUP) == (1, "", error)
