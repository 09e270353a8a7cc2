"""The small process between a replica and its worker, which ends the worker and all that the worker has started.

It runs no user code, so it acts even while the worker holds the GIL. It does so when the replica writes to the
lifeline, when the replica is gone, and when the worker has ended. Then it reports the worker's exit code.

For an exclusive task it also does so at a deadline, which the replica keeps extending with one line on the lifeline.
It then sends SIGTERM first.

On Linux it adopts orphans, and so also ends those that have left the process group. Elsewhere they escape.
"""

from __future__ import annotations

import ctypes
import math
import os
import select
import signal
import sys
import time  # noqa: TID251 - ends a real process at its deadline
from contextlib import suppress
from pathlib import Path

POLL_S = 0.25
"""A fork of the replica keeps the lifeline open, so the replica's own presence is checked too."""
REAP_S = 0.02
STOP = b"!"

_PR_SET_PDEATHSIG = 1
_PR_SET_CHILD_SUBREAPER = 36


def fork_worker(*, replica: int, lifeline: int, channel: int, clock: int = 0, grace_s: float = 0.0) -> None:
    """Fork, while this process has a single thread. Returns only in the worker.

    Args:
        clock: the id of the clock on which deadlines are given.
        grace_s: the time from SIGTERM to SIGKILL. With 0 there is no SIGTERM.
    """
    for number in (signal.SIGINT, signal.SIGTERM):  # a service manager signals all; the replica drains and decides
        signal.signal(number, _ignore)
    _prctl(_PR_SET_CHILD_SUBREAPER, 1)
    worker = os.fork()
    if worker == 0:
        _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        if grace_s:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
        os.close(lifeline)
        os.set_inheritable(channel, False)
        os.register_at_fork(after_in_child=lambda: signal.signal(signal.SIGTERM, signal.SIG_DFL))
        return
    try:
        os.close(channel)
        status, deadline = _watch(worker, replica=replica, lifeline=lifeline, clock=clock)
        if grace_s:
            _terminate(worker)
            status = _reap(clock, until=min(deadline, time.clock_gettime(clock)) + grace_s).get(worker, status)
        if status is None:
            os.kill(worker, signal.SIGKILL)
            _, status = os.waitpid(worker, 0)
        _end_orphans()
        os.write(lifeline, str(os.waitstatus_to_exitcode(status)).encode())
    finally:
        os.killpg(0, signal.SIGKILL)


def _ignore(*_: object) -> None:
    """Unlike `SIG_IGN`, this is not inherited by the programs that a handler starts."""


def _prctl(option: int, value: int) -> None:
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(option, *map(ctypes.c_ulong, (value, 0, 0, 0)))


def _watch(worker: int, *, replica: int, lifeline: int, clock: int) -> tuple[int | None, float]:
    """Wait for a reason to end. Returns the worker's wait status, or None if it still runs, and the last deadline."""
    deadline = math.inf
    woken, wake = os.pipe()
    os.set_blocking(wake, False)
    signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, _ignore)
    poller = select.poll()
    poller.register(lifeline, select.POLLIN)
    poller.register(woken, select.POLLIN)
    while os.getppid() == replica:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if pid == worker:
            return status, deadline
        left_s = deadline - time.clock_gettime(clock)  # before the poll, so that no timely extension is missed
        ready = dict(poller.poll(0 if pid or left_s <= 0 else min(POLL_S, left_s) * 1000))
        if lifeline in ready:
            orders = os.read(lifeline, 1 << 20)  # unread bytes would reset the connection, and lose the exit code
            if not orders or STOP in orders:
                break
            deadline = float(orders.split()[-1])
        elif left_s <= 0:
            break
        if woken in ready:
            os.read(woken, 4096)
    return None, deadline


def _terminate(worker: int) -> None:
    """Send SIGTERM once to each process below this one.

    The worker is first, so that its handler does not take the end of one program as the cue to start the next.
    """
    if sys.platform != "linux":
        os.killpg(0, signal.SIGTERM)
        return
    children = _children()
    family = sorted(children.pop(os.getpid(), []), key=lambda pid: pid != worker)
    for pid in family:
        family.extend(children.pop(pid, []))
        _kill(pid, signal.SIGTERM)


def _reap(clock: int, *, until: float) -> dict[int, int]:
    """Wait until this time at most for all processes below this one. Returns the wait statuses by process id."""
    statuses = {}
    while time.clock_gettime(clock) < until:
        try:
            pid, status = os.waitpid(-1, os.WNOHANG)
        except ChildProcessError:
            if sys.platform == "linux":  # elsewhere, the worker's orphans are not ours, and may still run
                break
            pid = 0
        if pid:
            statuses[pid] = status
        else:
            time.sleep(REAP_S)
    return statuses


def _end_orphans() -> None:
    """End our children, and then theirs, which have become ours."""
    with suppress(ChildProcessError):
        while True:
            os.waitpid(-1, os.WNOHANG)  # raises if there is none
            killed = [pid for pid in _children().get(os.getpid(), []) if _kill(pid, signal.SIGKILL)]
            if not killed:
                return
            for pid in killed:
                os.waitpid(pid, 0)


def _kill(pid: int, number: int) -> bool:
    try:
        os.kill(pid, number)
    except OSError:  # it has ended, or changed its user
        return False
    return True


def _children() -> dict[int, list[int]]:
    """List the children of each process."""
    found: dict[int, list[int]] = {}
    for entry in Path("/proc").glob("[0-9]*"):
        with suppress(OSError, IndexError):
            parent = int((entry / "stat").read_bytes().rpartition(b")")[2].split()[1])
            found.setdefault(parent, []).append(int(entry.name))
    return found
