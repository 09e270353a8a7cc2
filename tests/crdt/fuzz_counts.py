"""Runs a fuzzer of this folder in a process of its own, and returns what it has counted."""

import json
import os
import subprocess
import sys
from pathlib import Path

import actonce_crdt

ROOT = Path(__file__).resolve().parents[2]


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
