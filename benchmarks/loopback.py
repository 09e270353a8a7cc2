"""Keeps rivals off the network. Restate's server contacts GitHub when it starts, whatever its settings say."""

from __future__ import annotations

import ctypes
import fcntl
import os
import socket
import struct
import sys
from pathlib import Path

CLONE_NEWUSER, CLONE_NEWNET = 0x10000000, 0x40000000
SIOCSIFFLAGS, IFF_UP = 0x8914, 1


def is_isolated() -> bool:
    """Whether loopback is the only network interface of this process."""
    return [name for _, name in socket.if_nameindex()] == ["lo"]


def isolate() -> None:
    """Move this process, and all that it starts later, into a network namespace that has only loopback.

    Call it before any thread starts. Where the system forbids it, nothing changes, and `is_isolated` stays false.
    """
    if sys.platform == "linux" and _unshare():
        with socket.socket(type=socket.SOCK_DGRAM) as control:
            fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))


def _unshare() -> bool:
    """A user other than root needs a user namespace too, and keeps their ids in it."""
    unshare = ctypes.CDLL(None).unshare
    if unshare(CLONE_NEWNET) == 0:
        return True
    user, group = os.geteuid(), os.getegid()
    if unshare(CLONE_NEWUSER | CLONE_NEWNET) != 0:
        return False
    Path("/proc/self/setgroups").write_text("deny")
    Path("/proc/self/uid_map").write_text(f"{user} {user} 1")
    Path("/proc/self/gid_map").write_text(f"{group} {group} 1")
    return True
