"""Cuts a running node off from its peers, by dropping their packets in the benchmark's own network namespace.

All nodes share one address, so the node runs under a group id of its own, by which the firewall marks its connections.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from benchmarks.loopback import is_isolated
from benchmarks.rivals.servers import Missing

GROUP = 64999


def in_group(group: int) -> Sequence[str]:
    """Return what goes before the command of a node, to run it under this group id."""
    return "setpriv", "--regid", str(group), "--keep-groups", "--pdeathsig", "keep"


def require_firewall() -> None:
    """Raise `Missing` unless this process has a firewall of its own, and can use it."""
    if not (is_isolated() and os.geteuid() == 0 and shutil.which("iptables") and shutil.which("setpriv")):
        raise Missing("it needs root, a network namespace that has only loopback, iptables and setpriv")


@contextmanager
def marking() -> Iterator[None]:
    """Mark the connections of a node that starts inside.

    Raises:
        Missing: this machine cannot cut a node off.
    """
    with firewall_rule(f"OUTPUT -m owner --gid-owner {GROUP} -j CONNMARK --set-mark 1"):
        yield


@contextmanager
def dropping(peer_ports: Sequence[int]) -> Iterator[None]:
    """Drop all packets of marked connections on the ports on which nodes talk to each other."""
    ports = ",".join(map(str, peer_ports))
    with firewall_rule(f"INPUT -p tcp -m connmark --mark 1 -m multiport --ports {ports} -j DROP"):
        yield


@contextmanager
def firewall_rule(rule: str) -> Iterator[None]:
    """Apply a rule of iptables while the block runs. Raises as `require_firewall` does."""
    require_firewall()
    subprocess.run(["iptables", "--append", *rule.split()], check=True)
    try:
        yield
    finally:
        subprocess.run(["iptables", "--delete", *rule.split()], check=True)
