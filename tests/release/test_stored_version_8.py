"""What version 8 has added goes on from stored data: kept writes, typed values, rates, and cancelled children."""

import json

import pytest
from tests.release.rig import FORMATS, NAMES, WAIT_S

from actonce import SyncClient

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("fixtures", FORMATS[7:], ids=lambda folder: folder.name)]


def assert_a_retry_repeats_neither_the_write_nor_the_post(rig, client):
    assert rig.get("a", "/memory/balance")["value"] == -40
    client.handle("withdraw/1").retry()
    assert client.result("withdraw/1", WAIT_S) == "3.30"
    assert rig.get("a", "/memory/balance")["value"] == -40
    assert not [line for line in rig.trace() if "withdrawn" in line]


def assert_the_stored_start_counts(rig, client):
    assert client.submit("page", "bo").result(WAIT_S) == "paged bo"
    rig.linger()
    assert "page/second" in [row["task"] for row in client.tasks(state="unfinished")]


def assert_the_child_ends_with_its_parent(rig, client):
    client.handle("trip/1").cancel()
    rig.until("the child's end", lambda: [row for row in client.tasks(kind="hotel") if row["state"] == "cancelled"])


def test_the_stored_work_goes_on(rig, fixtures):
    rig.variables["KIT_CLOCK"] = str(json.loads((fixtures / "expected.json").read_text())["made_at"] + 2 * 3600)
    rig.unpack_data()
    for name in NAMES:
        rig.start(name, "--roster=a,b,c", join=NAMES)
    rig.wait_for_route("/readyz")
    with SyncClient(rig.address("a")) as client:
        assert_a_retry_repeats_neither_the_write_nor_the_post(rig, client)
        assert_the_stored_start_counts(rig, client)
        assert_the_child_ends_with_its_parent(rig, client)
