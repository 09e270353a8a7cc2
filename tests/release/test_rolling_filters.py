"""Between releases, a filter by state gives the right list or an error."""

import pytest
from tests.release.client_rig import ClientRig
from tests.release.old_release import old_release
from tests.release.program import CURRENT

from actonce import NeedsUpgrade, PayloadInvalid

pytestmark = pytest.mark.slow


def test_a_client_finds_the_replica_that_knows_its_filter(tmp_path):
    with ClientRig(file="shop.py", agent="recommended", folder=tmp_path, names=("a", "b")) as rig:
        rig.start_ready("ab", "--bootstrap-expect=2", program=old_release("0.9.0"))
        task = rig.client.submit("order", False, delay="1h")
        for state in ("unfinished", "queued"):
            with pytest.raises(NeedsUpgrade, match="older release"):
                rig.client.tasks(state=state)
        with pytest.raises(PayloadInvalid, match="'unfinished'"):
            rig.client.tasks(state="open")

        rig.stop("b")
        rig.start_ready("b", "--bootstrap-expect=2", program=CURRENT)
        assert [row["task"] for row in rig.client.tasks(state="unfinished", kind="order")] == [task.id]
