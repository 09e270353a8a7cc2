"""Tells whether a loopback connection comes from another user of this host, such as the user of a reverse proxy.

Both ends of such a connection are in Linux's table of TCP sockets, which names the user who made each. Reading the
table in `/proc/net/tcp` takes milliseconds, and longer with each socket of the host. So the kernel is first asked for
the one row, as `ss` does it (see `man 7 sock_diag`).
"""

import os
import socket
import struct
import sys
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path
from typing import NamedTuple

__all__ = ["is_other_user"]

ROOT = 0
TABLES = Path("/proc/net")
TCP_ESTABLISHED = 1

NETLINK_SOCK_DIAG = 4
SOCK_DIAG_BY_FAMILY = 20
NLM_F_REQUEST = 1
ALL_STATES = 0xFFFF_FFFF
NO_COOKIE = b"\xff" * 8
HEADER = struct.Struct("=IHH8x")
"""`nlmsghdr`: the length, the type and the flags."""
REQUEST = struct.Struct("=BB2xI4s16s16s4x8s")
"""`inet_diag_req_v2`: the family, the protocol, the states, both ports, both addresses and the cookie."""
ROW = struct.Struct("=4x4s56xII")
"""`inet_diag_msg`: both ports, the user and the inode."""
ANSWER_BYTES_MAX = 4096


class End(NamedTuple):
    """One end of a connection."""

    host: IPv4Address | IPv6Address
    port: int


class Owner(NamedTuple):
    """Whose a socket is. The inode is 0 once its program has closed it, and the table then names root as its user."""

    user: int
    inode: int


def is_other_user(accepted: socket.socket) -> bool:
    """Whether the client may be somebody other than this process's user and root. False where the system cannot tell.

    Raises:
        OSError: the connection is gone, or the process is out of file descriptors.
    """
    if sys.platform != "linux":
        return False
    client = _end(*accepted.getpeername()[:2])
    server = _end(*accepted.getsockname()[:2])
    owner = _ask_kernel(client, server) or _search_tables(client, server)
    if owner is None:
        # A client that is still connected has a row, unless it is outside this kernel, as Windows is for WSL.
        return _has_client_left(accepted)
    return owner.inode == 0 or owner.user not in (ROOT, os.geteuid())


def _end(host: str, port: int) -> End:
    return End(ip_address(host), port)


def _ask_kernel(client: End, server: End) -> Owner | None:
    """None if the kernel has no such row, or if a sandbox forbids the question."""
    assert sys.platform == "linux"
    family = socket.AF_INET if client.host.version == 4 else socket.AF_INET6
    ports = struct.pack("!HH", client.port, server.port)
    request = REQUEST.pack(
        family, socket.IPPROTO_TCP, ALL_STATES, ports, client.host.packed, server.host.packed, NO_COOKIE
    )
    header = HEADER.pack(HEADER.size + REQUEST.size, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST)
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, NETLINK_SOCK_DIAG) as kernel:
            kernel.send(header + request)
            answer = kernel.recv(ANSWER_BYTES_MAX, socket.MSG_DONTWAIT)  # the kernel has answered during `send`
    except OSError:
        return None
    _, answer_type, _ = HEADER.unpack_from(answer)
    if answer_type != SOCK_DIAG_BY_FAMILY:
        return None
    found_ports, user, inode = ROW.unpack_from(answer, HEADER.size)
    is_the_client = found_ports == ports  # in place of a missing socket, the kernel gives a listener on its port
    return Owner(user, inode) if is_the_client else None


def _search_tables(client: End, server: End) -> Owner | None:
    """A client with an IPv6 socket is in `tcp6`, even if it has connected to an IPv4 address."""
    wanted = {(_as_in_table(client, version), _as_in_table(server, version)) for version in (client.host.version, 6)}
    for table in ("tcp", "tcp6"):
        with suppress(FileNotFoundError, PermissionError), (TABLES / table).open(encoding="ascii") as rows:
            for row in rows:
                _, local, remote, _, _, _, _, user, _, inode, *_ = row.split()
                if (local, remote) in wanted:
                    return Owner(int(user), int(inode))
    return None


def _as_in_table(end: End, version: int) -> str:
    """The table prints an address as words of 32 bits, in the byte order of this machine."""
    host = end.host if end.host.version == version else IPv6Address(f"::ffff:{end.host}")
    words = "".join(f"{word:08X}" for (word,) in struct.iter_unpack("=I", host.packed))
    return f"{words}:{end.port:04X}"


def _has_client_left(accepted: socket.socket) -> bool:
    assert sys.platform == "linux"
    try:
        (state,) = accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)
    except OSError:  # an emulated kernel may lack that too
        return False
    return state != TCP_ESTABLISHED
