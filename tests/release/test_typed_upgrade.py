"""Typed values while a real process of release 0.2.0 is a member, and after it was upgraded."""

import shutil

import pytest
from tests.release.old_release import old_release
from tests.release.rig import WAIT_S, Rig
from tests.runtime.server import exact_agent
from tests.runtime.server.exact_agent import Change

from actonce import SyncClient
from actonce_crdt import VERSION

pytestmark = pytest.mark.soak

FLAGS = ("--preset=wan",)
"""On a busy machine, a stall must not pass for a partition."""


def fields_that_arrive(rig, name):
    """Those that are set after a payload, a signal and a result. Some of the tasks run on each replica."""
    with SyncClient(f"127.0.0.1:{rig.ports[name]}", timeout_s=WAIT_S) as client:
        handles = [client.submit("update", Change(name="wait")) for _ in range(4)]
        for handle in handles:
            handle.signal("change", Change(name="Ada"))
        found = [handle.result(WAIT_S, returns=Change) for handle in handles]
    assert found == [Change(name="Ada")] * len(handles)
    return {name for one in found for name in one.model_fields_set}


def test_values_are_as_before_until_the_last_replica_is_upgraded(tmp_path):
    fixtures = tmp_path / "fixtures"
    fixtures.mkdir()
    shutil.copy(exact_agent.__file__, fixtures / "agent.py")
    with Rig(fixtures=fixtures, folder=tmp_path) as rig:
        rig.start("a", *FLAGS, "--new", program=old_release("0.2.0"))
        rig.start("b", *FLAGS, join="a")
        rig.wait_for_route("/readyz")
        assert fields_that_arrive(rig, "a") == fields_that_arrive(rig, "b") == {"name", "email"}

        old = rig.processes.pop("a")
        old.terminate()
        assert old.wait(WAIT_S) == 0
        rig.start("a", *FLAGS, join="b")
        rig.wait_for_route("/upgrade")
        rig.until("the raise", lambda: all(rig.get(name, "/upgrade")["mesh_version"] == VERSION for name in "ab"))
        assert fields_that_arrive(rig, "a") == {"name"}

        rig.kill()
        rig.start("a", *FLAGS, program=old_release("0.2.0"))
        assert rig.processes["a"].wait(WAIT_S) != 0
        assert f"has format {VERSION}" in (tmp_path / "a.log").read_text()
