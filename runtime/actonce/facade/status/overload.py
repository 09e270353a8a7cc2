"""Tells overload from a broken network. Read-only.

An engine that gets too few turns sends its heartbeats late, and reads the answers late. To both sides that looks like
a bad link. But each replica knows of its own stalls (`tasks/poison/engine_stalls.py`), and reports them in its
heartbeats. So a warning about lost contact asks `advice` before it sends an operator to the network.

Not promised: peers on other hosts cannot tell a replica's first stall from a broken link until it is heard again.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from actonce.core.problems import Problem
from actonce.engine.engine import Engine
from actonce.mesh.peers import Peer

_CONSEQUENCE = "Its heartbeats are late, so work may wait, and the others may take its tasks over."
_CURE = "Check the load of its host, its CPU limit, swapping, and whether its process was stopped."
OWN_OVERLOAD = f"This replica is overloaded, which is the likely cause. {_CURE}"


def warnings(engine: Engine) -> Iterator[Problem]:
    """One for this replica and for each linked peer that is overloaded."""
    membership = engine.membership
    if membership.is_overloaded:
        fact = f"replica {engine.me.name} is overloaded: its engine has lost {engine.engine_stalls.lost_s:.1f} s lately"
        yield Problem(key(engine.me.name), f"{fact}. {_CONSEQUENCE} {_CURE}")
    for name, peer in sorted(membership.peers.items()):
        if peer.linked and peer.is_overloaded:
            yield Problem(key(name), f"replica {name} is overloaded. {_CONSEQUENCE} {_CURE}")


def key(name: str) -> str:
    """The key of the warning about this replica."""
    return f"overloaded: {name}"


def advice(engine: Engine, names: Collection[str], otherwise: str) -> str:
    """What to do about bad contact with these replicas. It is `otherwise` as far as no overload is known."""
    membership = engine.membership
    if membership.is_overloaded:
        return OWN_OVERLOAD
    peers = [peer for name, peer in sorted(membership.peers.items()) if name in names]
    sentences = [sentence for peer in peers if (sentence := _known_cause(engine, peer))]
    if not sentences or len(sentences) < len(names):
        sentences.append(otherwise)
    return " ".join(sentences)


def _known_cause(engine: Engine, peer: Peer) -> str | None:
    name = peer.member.name
    if peer.metadata is not None and engine.world.process_stopped(peer.metadata.process):
        return f"The process of {name} is stopped, as by SIGSTOP: let it continue, or end it."
    if peer.is_overloaded:
        return f"When it was last heard, {name} was overloaded: check its load, and start it if it is down."
    return None
