"""The latest release opens data of its own mesh version, and refuses that of a later one and says why."""

import json

import pytest
from tests.release.old_release import LATEST, RELEASES, old_release
from tests.release.rig import FORMATS, NAMES, WAIT_S, Rig

from actonce_crdt import VERSION

pytestmark = pytest.mark.slow

RELEASED_VERSION = RELEASES[LATEST].mesh_version


@pytest.fixture
def rig(tmp_path):
    with Rig(fixtures=FORMATS[0], folder=tmp_path) as rig:
        yield rig


def run_a_task(rig, key):
    rig.wait_for_route("/readyz")
    assert rig.outcome(rig.submit(f"reply/{key}", key)["task"])["ok"]


def wait_for_newest_version(rig):
    rig.until("the raise", lambda: all(rig.get(name, "/upgrade")["mesh_version"] == VERSION for name in rig.processes))


def test_the_folders_of_a_founder_a_joiner_and_an_import_are_opened_or_refused_by_their_version(rig):
    rig.start("a", "--new")
    rig.start("b", join="a")
    run_a_task(rig, "1")
    rig.kill()
    rig.cli("journal", "export", "export.actonce", "--data=a")
    rig.cli("journal", "import", "export.actonce", "--data=c", "--agent=kit", "--name=c")
    for name in NAMES:
        rig.start(name, program=old_release(LATEST))
        if RELEASED_VERSION == VERSION:
            assert rig.outcome("reply/1")["ok"]
        else:
            assert rig.processes[name].wait(WAIT_S) != 0
            assert f"has format {VERSION}" in (rig.folder / f"{name}.log").read_text()
        rig.kill()


def test_a_folder_that_joined_an_old_mesh_can_be_rolled_back(rig):
    rig.start("a", "--new", program=old_release(LATEST))
    rig.start("b", join="a")
    run_a_task(rig, "1")
    rig.stop("b")
    rig.start("b", join="a", program=old_release(LATEST))
    run_a_task(rig, "2")


@pytest.mark.soak
def test_a_retired_replica_is_refused_and_rejoins_once_it_is_upgraded(rig):
    old, at = old_release(LATEST), f"--at={rig.address('a')}"
    rig.start("a", "--new", "--preset=wan", program=old)
    rig.start("b", "--preset=wan", join="a", program=old)
    run_a_task(rig, "before")
    rig.stop("a")
    rig.start("a", "--preset=wan", join="b")
    rig.wait_for_route("/readyz")
    assert "b  runs an older release" in rig.cli("upgrade", at)
    assert f"mesh version {RELEASED_VERSION}" in rig.cli("status", at)
    assert rig.call("a", "/upgrade", {"without": ["b"]})[0] == 409
    assert rig.call("a", "/upgrade", {"without": ["nobody"]})[0] == 404
    assert rig.call("a", "/upgrade", {"without": "b"})[0] == 400

    rig.stop("b")
    rig.until("b to leave the view", lambda: rig.get("a", "/status")["view"]["members"] == ["a"])
    assert json.loads(rig.cli("upgrade", "--json", at))["held_back_by"] == ["b"]
    assert json.loads(rig.cli("upgrade", "--without-absent", "--json", at))["held_back_by"] == []
    wait_for_newest_version(rig)

    rig.start("b", "--preset=wan", join="a", program=old)
    assert rig.processes.pop("b").wait(WAIT_S) == 1
    assert rig.get("a", "/upgrade")["refused"] == ["b"]
    assert f"'b' needs a newer Actonce: this mesh is at version {VERSION}" in (rig.folder / "b.log").read_text()
    rig.start("b", "--preset=wan", join="a")
    rig.wait_for_route("/readyz")
    wait_for_newest_version(rig)
    assert not rig.submit("reply/before", "before", at="b")["new"]

    rig.kill()
    rig.start("b", "--preset=wan", join="a", program=old)
    assert rig.processes.pop("b").wait(WAIT_S) == 1
    assert f"has format {VERSION}" in (rig.folder / "b.log").read_text()
