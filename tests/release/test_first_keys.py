"""Release 0.1.0 stored a payload's dicts in another form. Its keys must still know a repeated submission."""

import json

import pytest
from tests.release.old_release import old_release
from tests.release.rig import FORMATS, Rig

from actonce_crdt import VERSION

UNSORTED = {"zoe": 1, "ada": {"y": 1, "x": 2}}


@pytest.mark.soak
def test_a_stored_key_matches_its_unsorted_payload_and_new_values_keep_their_order(tmp_path):
    with Rig(fixtures=FORMATS[0], folder=tmp_path) as rig:
        rig.start("a", "--new", program=old_release("0.1.0"))
        rig.wait_for_route("/readyz")
        assert rig.outcome(rig.submit("reply/before", UNSORTED)["task"])["ok"]
        rig.stop("a")
        rig.start("a")
        rig.wait_for_route("/readyz")
        rig.until("the raise", lambda: rig.get("a", "/upgrade")["mesh_version"] == VERSION)
        assert rig.get("a", "/explain/reply/before")["payload"] == UNSORTED
        assert not rig.submit("reply/before", UNSORTED)["new"]
        rig.outcome(rig.submit("reply/after", [UNSORTED, 10**30])["task"])
        assert json.dumps(rig.get("a", "/explain/reply/after")["payload"]) == json.dumps([UNSORTED, 10**30])
