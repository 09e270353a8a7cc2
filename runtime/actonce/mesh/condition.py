"""What a replica that is up reports about its own ability to serve, in every heartbeat.

Each replica judges only itself, so all peers act on the same verdict. `tasks/poison/watchdog.py` makes it, and
docs/internals/stalls.md has the safety arguments.
"""

from __future__ import annotations

from enum import IntFlag


class Condition(IntFlag):
    """The bits of `Heartbeat.condition`. Those of a later release are ignored."""

    HEALTHY = 0
    DISK_STALLED = 1
    """A commit of its journal does not return, or all of them are very slow."""
    BLOBS_STALLED = 2
    """A read or write of a blob does not return, so its transfers stand still."""
    LOOP_BLOCKED = 4
    """Its handler loop does not run. It starts no task, and keeps those that have begun."""
    LOOP_STUCK = 8
    """The loop has been blocked for longer than any of its handlers may take."""
    DISTANT = 16
    """Its round trips are much longer than those of the others, whose steps need not wait for it."""
    SLOW = 32
    """They are so long that the mesh is better off without it."""


KNOWN = Condition(sum(Condition))
OVERLOADED = 64
"""A further bit of `Heartbeat.condition`: the sender's engine has stalled lately. It is no `Condition`, because it
serves only warnings. Nobody is excluded for it, since the same load would then fall on fewer replicas.
"""
STORAGE_STALLED = Condition.DISK_STALLED | Condition.BLOBS_STALLED
FAILED = STORAGE_STALLED | Condition.LOOP_STUCK
"""A replica that is excluded for one of these cannot give back its grants and permits, so their leases end."""
UNFIT = FAILED | Condition.SLOW
"""The conditions for which healthy peers exclude a replica."""

_CAUSES = {
    Condition.DISK_STALLED: "has a hung or very slow disk",
    Condition.BLOBS_STALLED: "has a hung disk, on which its blob transfers stand still",
    Condition.LOOP_STUCK: "has a handler loop that is blocked for longer than its handlers may take",
    Condition.SLOW: "has very slow links",
    Condition.LOOP_BLOCKED: "has a blocked handler loop",
    Condition.DISTANT: "has slow links",
}


def gravest(condition: Condition) -> Condition:
    """The one bit of a condition that an operator should hear of first."""
    return next((bit for bit in _CAUSES if bit in condition), Condition.HEALTHY)


def describe(condition: Condition) -> str:
    """A phrase that follows the replica's name."""
    return _CAUSES.get(gravest(condition), "is healthy")
