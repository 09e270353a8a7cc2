"""Starts the demo as a process, and makes up a report of one."""

from pathlib import Path
from typing import Any

from tests.processes import Process
from tests.release.program import CURRENT

from actonce.lab.demo.report import Report


def report(lost: int = 0, doubled: int = 0, convergence_s: float | None = 0.1) -> Report:
    counts = {"messages": 1, "posts": 1, "doubts": 0, "found": 0, "resent": 0, "skipped": 0, "taken_over": 0}
    rest = {"refused": 0, "failed": 0, "replicas": 3, "seed": 0}
    times: dict[str, Any] = {"takeover_s": None, "pause_takeover_s": 1.60049, "seconds": 1.0}
    return Report(**counts, **rest, **times, lost=lost, doubled=doubled, convergence_s=convergence_s)


def demo(folder: Path, *arguments: str) -> Process:
    """What it leaves when it is killed or interrupted, its journals and logs, is in `folder`."""
    return Process(folder, "demo", *arguments, environment=CURRENT.environment(TMPDIR=str(folder)))
