"""An operator upgrades a mesh of a release before 0.9.0 one replica at a time. Nothing runs twice.

`tests/simulation/versions/test_outdated_mesh.py` has more orders of events, and the planted bug.
"""

import subprocess
import time
from collections import Counter

import pytest
from tests.marks import others_soak
from tests.release.old_release import RELEASES, old_release
from tests.release.program import CURRENT
from tests.release.rig import FORMATS, WAIT_S, Rig

from actonce.core.http_protocol import http_token
from actonce.core.settings import LAN
from actonce_crdt import OLDEST_VERSION

pytestmark = pytest.mark.slow

OUTDATED = [name for name, release in RELEASES.items() if release.mesh_version < OLDEST_VERSION]
SECRET = b"0123456789abcdef0123456789abcdef"
LONG_S = LAN.start_alone_after_s + 3
ADVICE = "stop all replicas, upgrade them, and start them on their data folders"


def warnings_of(rig, name):
    status = rig.get(name, "/status")
    return status["degraded"] if status else []


@pytest.mark.promise("A rolling upgrade loses and doubles no action")
@pytest.mark.parametrize(("has_secret", "away_s"), [(True, 0), pytest.param(False, LONG_S, marks=pytest.mark.soak)])
@pytest.mark.parametrize("release", others_soak(OUTDATED, but=[OUTDATED[0], OUTDATED[-1]]))
def test_the_upgraded_replica_waits_for_the_old_one(release, has_secret, away_s, tmp_path):
    old = old_release(release)
    with Rig(fixtures=FORMATS[0], folder=tmp_path) as rig:
        flags = []
        if has_secret:
            (tmp_path / "secret").write_bytes(SECRET)
            flags.append("--secret-file=secret")
            rig.token = http_token(SECRET)
        rig.start("a", "--new", *flags, program=old)
        rig.start("b", *flags, join="a", program=old)
        rig.wait_for_route("/readyz")
        rig.post("a", "/control", {"mode": "pause", "kind": "reply"})
        rig.submit("reply/open", "hello")
        rig.until("b to know the task", lambda: rig.get("b", "/explain/reply/open"))

        rig.stop("a")
        rig.start("a", *flags, join="b")
        rig.until("the advice", lambda: any(ADVICE in warning for warning in warnings_of(rig, "a")))
        status, readiness = rig.call("a", "/readyz")
        assert status == 503
        assert readiness["degraded"][0].startswith("this replica waits for b to be upgraded")
        rig.until("the advice in the log", lambda: ADVICE in (tmp_path / "a.log").read_text())

        at_b = [f"--at={rig.address('b')}", *flags]
        explained = subprocess.run(
            [*CURRENT.command, "explain", "reply/open", *at_b],
            cwd=tmp_path,
            env=CURRENT.environment(),
            capture_output=True,
            text=True,
            timeout=WAIT_S,
        )
        assert explained.returncode == 1
        assert "Traceback" not in explained.stderr

        # Only b learns that the task is finished. Then it may stay away for longer than a would usually wait.
        rig.post("b", "/control", {"mode": "run", "kind": "reply"})
        rig.until("the old replica's work", lambda: rig.get("b", "/result/reply/open"))
        rig.stop("b")
        deadline = time.monotonic() + away_s
        rig.until("a to act, or the time to pass", lambda: rig.get("a", "/readyz") or time.monotonic() > deadline)
        assert rig.get("a", "/status")["settled"] is None

        rig.start("b", *flags, join="a")
        rig.wait_for_route("/readyz")
        assert rig.outcome("reply/open")["ok"]
        rig.submit("reply/later", "hello")
        assert rig.outcome("reply/later")["ok"]
        assert rig.get("a", "/upgrade")["mesh_version"] >= OLDEST_VERSION
        runs = Counter(line for line in rig.trace() if line.startswith("run reply/"))  # also those of the agent's poll
        assert (runs["run reply/open"], max(runs.values())) == (1, 1)
