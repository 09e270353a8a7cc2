"""What the warnings about missing replicas have in common. Read-only.

A replica that fails is first without a link, then silent, and then unreachable. Each warning replaces the one before,
which is not over for that.
"""

from __future__ import annotations

from actonce.engine.engine import Engine
from actonce.facade.status import overload

MISSING = "missing replicas"
"""The key of the warning about replicas that are out of the mesh."""


def keys(engine: Engine) -> list[str]:
    """The keys of the early warnings that still hold for the peers that are no members."""
    membership = engine.membership
    found = []
    for name, peer in membership.peers.items():
        if peer.member not in membership.view.members:
            found += [f"silent: {name}", f"no promise: {name}"]
            if not peer.linked:
                found.append(f"no link: {name}")
            if peer.is_overloaded:
                found.append(overload.key(name))
    return found
