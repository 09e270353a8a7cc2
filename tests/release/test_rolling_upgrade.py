"""Three replicas of the latest release are replaced one at a time under load, and nothing is lost or doubled.

Each mix of old and new replicas must finish work, including what an earlier mix has begun.
"""

import pytest
from tests.release.client_rig import ClientRig
from tests.release.load import Load, assert_each_acted_once
from tests.release.old_release import LATEST, RELEASES, old_release
from tests.release.program import CURRENT
from tests.release.rig import NAMES

from actonce_crdt import VERSION

pytestmark = pytest.mark.slow

BOOTSTRAP = "--bootstrap-expect=3"


@pytest.mark.promise("A rolling upgrade loses and doubles no action")
@pytest.mark.parametrize(
    ("agent", "rolls_back"),
    [
        pytest.param("recommended", False, id="recommended"),
        pytest.param("plain", False, id="plain", marks=pytest.mark.soak),
        pytest.param("recommended", True, id="rollback", marks=pytest.mark.soak),
    ],
)
def test_no_action_is_lost_or_doubled(agent, rolls_back, tmp_path):
    """A majority can be upgraded and rolled back, because the third replica holds the mesh version back."""
    old = old_release(LATEST)
    replacements = [("a", CURRENT), ("b", CURRENT), ("a", old), ("b", old)] if rolls_back else []
    replacements += [(name, CURRENT) for name in NAMES]
    with ClientRig(file="shop.py", agent=agent, folder=tmp_path) as rig:
        rig.start_ready(NAMES, BOOTSTRAP, program=old)
        with Load(rig) as load:
            load.see_work_through()
            for name, program in replacements:
                assert rig.ask("upgrade")["mesh_version"] == RELEASES[LATEST].mesh_version
                rig.stop(name)
                rig.start_ready([name], BOOTSTRAP, program=program)
                load.see_work_through()
            rig.until("the newest mesh version", lambda: rig.ask("upgrade")["mesh_version"] == VERSION)
            assert rig.ask("upgrade")["held_back_by"] == []
            load.see_work_through()
        assert_each_acted_once(rig, load.count)
        for name in NAMES:
            assert not rig.ask("status", f"--at={rig.address(name)}")["gossip"].get("refused")
        assert rig.ask("submit", "order", "false", "--wait=60", program=old)["ok"], "an old client is not served"
