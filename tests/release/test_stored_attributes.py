"""Stored attributes are found, stored calls keep their outcomes, and the tasks that wait for either go on."""

import json

import pytest
from tests.release.rig import FORMATS, NAMES, WAIT_S

from actonce import CallRefused, SyncClient
from actonce.core.errors import WrongState

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("fixtures", FORMATS[6:], ids=lambda folder: folder.name)]

PARCEL = "parcel/race/1>#1"
ATTRIBUTES = {
    "cart/finished": {"customer": "acme", "stage": "closed", "items": 1},
    "cart/failed": {"customer": "acme", "stage": "broken", "items": 1},
    "cart/open": {"customer": "acme", "stage": "open", "items": 1},
    PARCEL: {"customer": "acme", "express": True, "kilos": 1.5},
}


def assert_attributes_are_found(client):
    assert {row["task"]: row["attributes"] for row in client.tasks(where={"customer": "acme"})} == ATTRIBUTES
    for task, attributes in ATTRIBUTES.items():
        assert [row["task"] for row in client.tasks(where=attributes)] == [task]
    assert [row["task"] for row in client.dead_letters(where={"customer": "acme"})] == ["cart/failed"]
    assert client.tasks(where={"draft": True}) == []


def assert_calls_keep_their_outcomes(client):
    for key in ("finished", "failed", "open"):
        cart = client.handle(f"cart/{key}")
        assert cart.call("add", "tea", key="answered") == 1
        with pytest.raises(CallRefused, match="it has tea"):
            cart.call("add", "tea", key="refused")
    assert client.handle("cart/finished").call("total", key="open") == 1
    with pytest.raises(WrongState):
        client.handle("cart/failed").call("total", key="open")


def assert_open_work_goes_on(client):
    cart = client.handle("cart/open")
    assert cart.call("add", "jam", timeout_s=WAIT_S) == 2
    assert client.submit("close", cart.id).result(WAIT_S) is True
    assert cart.result(WAIT_S) == ["tea", "jam"]  # it has found the open call of `total`
    assert cart.call("total", key="open") == 2
    assert cart.attributes() == {"customer": "acme", "stage": "closed", "items": 2}
    client.signal(PARCEL, "label", "second")
    assert client.result("race/1", WAIT_S) == ["sent", [["first", "second"]]]


@pytest.mark.parametrize("source", ["folders", "export"])
def test_stored_attributes_and_calls_go_on(rig, fixtures, source):
    made_at = json.loads((fixtures / "expected.json").read_text())["made_at"]
    rig.variables["KIT_CLOCK"] = str(made_at + 2 * 3600)  # it would scan each slot that was missed until today
    if source == "export":
        rig.cli("journal", "import", str(fixtures / "export.actonce"), "--data=a", "--agent=kit", "--name=a")
        rig.start("a", "--new", "--roster=a")
    else:
        rig.unpack_data()
        for name in NAMES:
            rig.start(name, "--roster=a,b,c", join=NAMES)
    rig.wait_for_route("/readyz")
    for name in rig.processes:
        with SyncClient(rig.address(name)) as client:
            assert_attributes_are_found(client)
    with SyncClient(rig.address("a")) as client:
        assert_calls_keep_their_outcomes(client)
        assert_open_work_goes_on(client)
    assert (rig.trace().count("step tea"), rig.trace().count("step jam")) == (0, 1)
