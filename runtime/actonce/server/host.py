"""Identifies processes on this host, and proves that one has ended."""

from __future__ import annotations

import os
from pathlib import Path

from actonce.core.world import ProcessId


def this_process() -> ProcessId:
    """This process. If the system does not expose boot id, namespace and start time, its death cannot be proved."""
    try:
        boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
        namespace = str(Path("/proc/self/ns/pid").readlink())
        started = _started(os.getpid())
    except OSError:
        return ProcessId("", os.getpid(), 0)
    return ProcessId(f"{boot} {namespace}", os.getpid(), started)


def is_gone(process: ProcessId, here: ProcessId) -> bool:
    """Whether `process` has certainly ended. False for another host, another pid namespace, or no evidence."""
    if not process.host or process.host != here.host:
        return False
    if process.pid <= 0:
        return False  # these mean groups of processes
    try:
        os.kill(process.pid, 0)
    except ProcessLookupError:
        return True
    except OSError, OverflowError:
        return False  # it is there, and not ours; or no number of a process at all
    try:
        return _started(process.pid) != process.started
    except OSError:
        return False  # ended in between, or hidden: the next look will tell


def is_stopped(process: ProcessId, here: ProcessId) -> bool:
    """Whether `process` is stopped by a signal or a debugger. False for another host, or without evidence."""
    if not process.host or process.host != here.host:
        return False
    try:
        return Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()[0] in "Tt"
    except OSError, IndexError:
        return False


def _started(pid: int) -> int:
    """Start time in clock ticks since boot; -1 for a zombie, whose threads act no more."""
    # The name, in parentheses, may hold spaces and parentheses: fields count from the last one. See proc(5).
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return -1 if fields[0] in "ZX" else int(fields[19])
