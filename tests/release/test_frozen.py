"""The fixtures of a release never change. If a test on them fails, the code is wrong."""

import hashlib
import sys

import pytest
from tests.release import record
from tests.release.old_release import LATEST, RELEASES
from tests.release.rig import HERE, RELEASE_FOLDERS

DIGESTS = dict(reversed(line.split()) for line in (HERE / "frozen.sha256").read_text().splitlines())


@pytest.mark.parametrize("name", DIGESTS)
def test_a_released_fixture_is_unchanged(name):
    advice = "restore it; the bytes of a new message or entry type belong in wire/unreleased.json"
    assert hashlib.sha256((HERE / name).read_bytes()).hexdigest() == DIGESTS[name], advice


@pytest.mark.parametrize("release", RELEASES)
def test_the_format_of_each_release_is_frozen(release):
    assert f"format-{RELEASES[release].mesh_version}" in record.RELEASED


def test_the_wire_bytes_of_the_latest_release_are_frozen():
    assert f"wire/version-{RELEASES[LATEST].mesh_version}.json" in DIGESTS


@pytest.mark.parametrize("folder", record.RELEASED)
def test_every_fixture_of_a_release_is_frozen(folder):
    if HERE / folder in RELEASE_FOLDERS:
        files = [file for file in (HERE / folder).rglob("*") if file.is_file() and file.suffix != ".pyc"]
    else:
        files = [HERE / folder / name for name in record.RECORDED]
    assert len(files) >= len(record.RECORDED)
    assert {file.relative_to(HERE).as_posix() for file in files} <= DIGESTS.keys()


@pytest.mark.parametrize("folder", record.RELEASED)
def test_the_recorder_refuses_a_release(folder, tmp_path, monkeypatch, capsys):
    kept = tmp_path / folder / "expected.json"
    kept.parent.mkdir()
    kept.touch()
    monkeypatch.setattr(sys, "argv", ["record", "--replace", str(kept.parent)])
    with pytest.raises(SystemExit):
        record.main()
    assert "was released" in capsys.readouterr().err
    assert kept.exists()
