"""A release refuses a data folder of a later mesh version and says why, and still opens one of its own version."""

import pytest
from tests.release.old_release import old_release
from tests.release.rig import FORMATS, WAIT_S, Rig

from actonce_crdt import VERSION

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("release", ["0.3.0", "0.4.0"])]


@pytest.fixture
def rig(tmp_path):
    with Rig(fixtures=FORMATS[0], folder=tmp_path) as rig:
        yield rig


def run_a_task(rig, key):
    rig.wait_for_route("/readyz")
    assert rig.outcome(rig.submit(f"reply/{key}", key)["task"])["ok"]


def test_the_folders_of_a_founder_a_joiner_and_an_import_are_refused(rig, release):
    rig.start("a", "--new")
    rig.start("b", join="a")
    run_a_task(rig, "1")
    rig.kill()
    rig.cli("journal", "export", "export.actonce", "--data=a")
    rig.cli("journal", "import", "export.actonce", "--data=c", "--agent=kit", "--name=c")
    for name in "abc":
        rig.start(name, program=old_release(release))
        assert rig.processes[name].wait(WAIT_S) != 0
        assert f"has format {VERSION}" in (rig.folder / f"{name}.log").read_text()


def test_a_folder_that_joined_an_old_mesh_can_be_rolled_back(rig, release):
    rig.start("a", "--new", program=old_release(release))
    rig.start("b", join="a")
    run_a_task(rig, "1")
    upgraded = rig.processes.pop("b")
    upgraded.terminate()
    assert upgraded.wait(WAIT_S) == 0
    rig.start("b", join="a", program=old_release(release))
    run_a_task(rig, "2")
