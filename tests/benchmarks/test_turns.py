"""The benchmark of agent turns, at a size that says nothing of speed."""

import json
import subprocess
from dataclasses import replace

import pytest
from benchmarks.turns import compare
from benchmarks.turns.systems import SYSTEMS
from tests.release.program import CURRENT

from actonce.lab.bench.pool import WorkerFailed
from actonce.lab.bench.turns.deployment import Deployment
from actonce.lab.bench.turns.measure import measure
from actonce.lab.bench.turns.workload import POSTS

pytestmark = pytest.mark.slow
BY_KEY = {system.key: system for system in SYSTEMS}


def test_the_command_reports_every_figure():
    command = [*CURRENT.command, "bench", "turns", "--turns", "10", "--replicas", "2", "--http", "--json"]
    done = subprocess.run(command, env=CURRENT.environment(), capture_output=True, text=True, timeout=200, check=False)
    assert done.returncode == 0, done.stderr
    found = json.loads(done.stdout.splitlines()[-1])
    latencies = {f"{name}_{part}_ms" for name in ("step", "post", "turn") for part in ("p50", "p99")}
    costs = {"turns_per_s", "cpu_ms_per_turn", "memory_mb", "disk_mb", "floor_ms", "resume_after_kill_s"}
    assert all(found[name] > 0 for name in latencies | costs)
    assert (found["turns"], found["replicas"], found["in_flight"]) == (10, 2, 24)


@pytest.mark.anyio
async def test_a_duplicate_post_fails_the_run(tmp_path):
    (tmp_path / POSTS).write_text("t0-0\n")
    async with Deployment(tmp_path, 1) as deployment:
        with pytest.raises(WorkerFailed, match="6 turns made 7 posts, of which 6 differ"):
            await measure(deployment, turns=2)


@pytest.mark.soak
def test_a_system_gets_a_row_and_a_missing_one_a_note():
    missing = replace(BY_KEY["dbos"], packages=("no-such-engine",))
    lines = compare.compare([BY_KEY["actonce"], missing], runs=1, turns=3, say=print)
    assert [line.split(" | ")[0] for line in lines[2:4]] == ["| Actonce", ""]
    assert lines[-1].startswith("- DBOS was not measured: no-such-engine is not installed")
