"""Twenty thousand hostile updates in a process of their own: no crash, no hang, no half-taken update."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

import actonce_crdt

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parents[2]
SEED = 2
INPUTS = 20_000


def counted(module: str, seed: int, inputs: int) -> dict[str, int]:
    """What became of so many inputs. They reach every outcome, or they test nothing."""
    crdt = Path(actonce_crdt.__file__).resolve().parents[1]
    environment = os.environ | {"PYTHONPATH": os.pathsep.join((str(crdt), str(ROOT))), "RUST_BACKTRACE": "0"}
    done = subprocess.run(
        [sys.executable, "-m", module, str(seed), str(inputs)],
        capture_output=True,
        text=True,
        env=environment,
        cwd=ROOT,
        check=False,
    )
    assert done.returncode == 0, f"seed {seed}: exit {done.returncode}\n{done.stderr[-4000:]}"
    counts: dict[str, int] = json.loads(done.stdout)
    assert min(counts[name] for name in ("changed", "nothing new", "gap", "invalid")) > inputs // 100, counts
    return counts


def test_hostile_updates_do_no_harm() -> None:
    counts = counted("tests.crdt.fuzz", SEED, INPUTS)
    assert sum(counts.values()) >= INPUTS
    assert counts["vector taken"] > 0
    assert counts["vector invalid"] > 0
