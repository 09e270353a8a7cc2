"""The archives and blobs in the fixtures open whole. `test_stored_data.py` continues their work."""

import json

import pytest
from tests.marks import others_soak
from tests.release.rig import FORMATS, LARGE_VALUE, NAMES

from actonce.storage.sqlite import maintenance


@pytest.fixture(params=others_soak(FORMATS[1:], but=[FORMATS[1], FORMATS[-1]]), ids=lambda folder: folder.name)
def fixtures(request):
    """Format 1 has no archive."""
    return request.param


def assert_whole(folder):
    found = maintenance.check(folder)
    assert (found["damage"], found["blobs_damaged"], found["blobs_missing"]) == ("", 0, 0)
    assert found["archived"] > 520
    assert found["blobs"] > 0
    return found


def test_every_row_and_blob_of_each_folder_is_intact(rig):
    rig.unpack_data()
    for name in NAMES:
        assert_whole(rig.folder / name)


@pytest.mark.slow
def test_the_export_restores_archived_tasks_memory_and_a_blob(rig, fixtures):
    export = fixtures / "export.actonce"
    stated = json.loads(export.read_bytes().splitlines()[-1])
    maintenance.import_(rig.folder / "a", export, agent="kit", replica="a")
    found = assert_whole(rig.folder / "a")
    assert (found["archived"], found["digest"]) == (stated["archived"], stated["digest"])
    made_at = json.loads((fixtures / "expected.json").read_text())["made_at"]
    rig.start("a", "--new", KIT_CLOCK=str(made_at + 2 * 3600))  # it would scan each slot that was missed until today
    rig.wait_for_route("/readyz")
    assert rig.get("a", "/memory/large")["value"] == LARGE_VALUE
    assert set(rig.get("a", "/memory/numbers")["value"]) == set(map(str, range(520)))
    assert not rig.submit("reply/0", 0)["new"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "fixtures", others_soak(FORMATS[2:], but=[FORMATS[2], FORMATS[-1]]), ids=lambda folder: folder.name
)
def test_the_export_restores_reminders_failures_and_erasures(rig, fixtures):
    maintenance.import_(rig.folder / "a", fixtures / "export.actonce", agent="kit", replica="a")
    rig.start("a", "--new")
    rig.wait_for_route("/readyz")
    assert [row["payload"] for row in rig.get("a", "/schedules/created")] == ["ada"]
    assert not rig.submit("talk/bo-0", ["bo", 0])["new"]
    for user, failures in (("ada", [[["ada", 0], ["ada", 1]]]), ("bo", [])):
        rig.submit(f"talk/{user}-2", [user, 2])
        assert rig.outcome(f"talk/{user}-2")["result"] == failures
