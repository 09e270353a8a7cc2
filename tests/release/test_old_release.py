"""The source of each release is found, and is never mixed up with the current code."""

import subprocess

import pytest
from tests.release.old_release import RELEASES, SOURCE_VARIABLE, old_release
from tests.release.program import CURRENT
from tests.release.rig import WAIT_S


@pytest.mark.slow
def test_the_command_of_the_release_refuses_to_run_the_current_code():
    command = [*old_release().command, "--help"]
    done = subprocess.run(command, env=CURRENT.environment(), capture_output=True, text=True, timeout=WAIT_S)
    assert done.returncode == 1
    assert f"was imported from {CURRENT.source}" in done.stderr


@pytest.mark.slow
def test_the_variable_may_name_unpacked_source(monkeypatch):
    release = old_release()
    monkeypatch.setenv(SOURCE_VARIABLE, str(release.source))
    assert old_release().source == release.source.resolve()


@pytest.mark.slow
def test_the_variable_may_name_a_folder_with_the_source_of_each_release(monkeypatch, tmp_path):
    for version in RELEASES:
        (tmp_path / version).symlink_to(old_release(version).source)
    monkeypatch.setenv(SOURCE_VARIABLE, str(tmp_path))
    assert [old_release(version).source.name for version in RELEASES] == list(RELEASES)


def test_a_variable_that_names_other_source_fails_the_test(monkeypatch, tmp_path):
    monkeypatch.setenv(SOURCE_VARIABLE, str(tmp_path))
    with pytest.raises(pytest.fail.Exception, match="neither that source nor a git repository"):
        old_release()


def test_a_checkout_without_history_skips_the_test(monkeypatch, tmp_path):
    monkeypatch.delenv(SOURCE_VARIABLE, raising=False)
    monkeypatch.setattr("tests.release.old_release.ROOT", tmp_path)
    with pytest.raises(pytest.skip.Exception, match=f"Set {SOURCE_VARIABLE}"):
        old_release()
