"""A release refuses a data folder of a later mesh version and says why, and still opens one of its own version."""

import json
from collections import Counter

import pytest
from tests.marks import others_soak
from tests.release.old_release import RELEASES, old_release, releases_from, start_at_version_of
from tests.release.rig import FORMATS, HERE, WAIT_S, Rig

from actonce_crdt import VERSION

pytestmark = pytest.mark.slow

REFUSING = [name for name, release in RELEASES.items() if 3 <= release.mesh_version < VERSION]


@pytest.fixture
def rig(tmp_path):
    with Rig(fixtures=FORMATS[0], folder=tmp_path) as rig:
        yield rig


def run_a_task(rig, key):
    rig.wait_for_route("/readyz")
    assert rig.outcome(rig.submit(f"reply/{key}", key)["task"])["ok"]


@pytest.mark.parametrize("release", others_soak(REFUSING, but=REFUSING[-1:]))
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


@pytest.mark.parametrize("release", releases_from("0.3.0"))
def test_a_folder_that_joined_an_old_mesh_can_be_rolled_back(rig, release):
    rig.start("a", "--new", program=old_release(release))
    rig.start("b", join="a")
    run_a_task(rig, "1")
    upgraded = rig.processes.pop("b")
    upgraded.terminate()
    assert upgraded.wait(WAIT_S) == 0
    rig.start("b", join="a", program=old_release(release))
    run_a_task(rig, "2")


@pytest.mark.parametrize("source", ["folder", "export"])
@pytest.mark.parametrize("name", releases_from("0.5.0"))
def test_a_release_continues_a_turn_that_began_to_wait_at_its_mesh_version(name, source, tmp_path):
    release = old_release(name)
    with Rig(fixtures=HERE / "turns", folder=tmp_path) as rig:

        def answer(value):
            rig.wait_for_route("/readyz")
            rig.post("a", "/signal", {"task": "order/1", "name": "answer", "value": value})

        start_at_version_of(rig, name)
        rig.submit("order/1", {"number": 1, "price": "19.90"})
        answer("1.1")
        rig.until("the second question and two parcels", lambda: len(rig.trace()) == 6)
        rig.processes["a"].terminate()
        assert rig.processes.pop("a").wait(WAIT_S) == 0
        if source == "export":
            rig.cli("journal", "export", "export.actonce", "--data=a")
            (tmp_path / "a").rename(tmp_path / "lost")
            rig.cli("journal", "import", "export.actonce", "--data=a", "--agent=kit", "--name=a", program=release)
        rig.start("a", "--new", program=release)
        answer("1.2")
        result = rig.outcome("order/1")["result"]
        _, actions, tokens, versions = zip(*map(json.loads, rig.trace()), strict=True)

    assert result == ["about herons", "about swifts", "39.80", "1.1", "1.2", "parcel 1", "parcel 2", "parcel 3"]
    assert Counter(actions) == Counter(
        ["working", "working", "question 1", "question 2", "charge", "done", *result[5:]]
    )
    assert len(set(tokens) - {None}) == 1, "the turn got a second draft"
    assert len(set(versions)) == 2
