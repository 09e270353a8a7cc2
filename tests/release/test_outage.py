"""A turn that waits an outage out on real processes, through a kill."""

from itertools import pairwise

import pytest
from tests.release.rig import HERE, Rig

pytestmark = pytest.mark.slow


@pytest.fixture
def rig(tmp_path):
    (tmp_path / "down").touch()
    with Rig(fixtures=HERE / "outage", folder=tmp_path) as rig:
        yield rig


def fail_twice(rig):
    """That is one attempt more than `retries` allows."""
    rig.wait_for_route("/readyz")
    rig.submit("reply/1", "hi")
    rig.until("two failures", lambda: any(row["retries"] >= 2 for row in rig.get("a", "/tasks")))


def test_the_turn_of_a_worker_process_obeys_retry_after_through_a_kill(rig):
    rig.variables["EXECUTOR"] = "process"
    rig.start("a", "--new")
    fail_twice(rig)
    rig.submit("reply/2", "durable", delay=3600)  # its answer shows that the failure is on disk
    rig.kill()
    (rig.folder / "down").unlink()
    rig.start("a")
    assert rig.outcome("reply/1")["result"] == "[hi]"
    times = [float(line.split()[1]) for line in rig.trace()]
    assert min(later - earlier for earlier, later in pairwise(times[:3])) >= 4
