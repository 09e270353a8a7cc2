"""Replaces a roster that has lost its majority for good, on an operator's word.

No majority decides this, so it is safe only if the missing voters never act again. If they are merely cut off, both
sides have a majority until they meet. Then the recovered roster wins, because its number is far ahead.
"""

from __future__ import annotations

from collections.abc import Collection

from actonce.core.errors import NotSettled, RosterRefused
from actonce.guards import departures, roster
from actonce.guards.departures import Cause
from actonce.guards.electorate import Electorate
from actonce.guards.roster import Version
from actonce.mesh.membership import Membership
from actonce.storage.ledger import Ledger

VERSIONS_SKIPPED = 1_000
"""Puts the recovered roster ahead of any version that the missing voters decided without our knowing."""


def lost_voters(electorate: Electorate) -> list[str]:
    """The names of the voters that a recovery would give up. One may have died while it handed its vote over."""
    voters = electorate.version.voters if electorate.version is not None else ()
    awaited = () if electorate.can_decide else electorate.awaited
    return sorted({voter[0] for voter in (*voters, *awaited) if not electorate.hears(voter)})


def may_lack_actions(*, electorate: Electorate) -> bool:
    """Whether the lost voters may have acted without the survivors' knowing.

    They may have given the survivors up long before they were lost, and no survivor can tell. Only in a mesh that has
    never had a roster has no guarded task run.
    """
    return electorate.version is not None


def is_recovery(before: Version | None, after: Version | None) -> bool:
    """Whether an operator has recovered the roster between these two versions."""
    return before is not None and after is not None and after.number - before.number >= VERSIONS_SKIPPED


def recover(
    *, ledger: Ledger, membership: Membership, electorate: Electorate, lost: Collection[str], now: float
) -> None:
    """Install a roster of this replica and of the live members that bear a voter's name. Without one, found it.

    Args:
        lost: the voters that the operator agreed to give up.

    Raises:
        NotSettled, RosterRefused: nothing was written.
    """
    ledger.check_writes()
    if membership.settled is None or membership.leaving:
        raise NotSettled("this replica has not caught up with the mesh, or is leaving: see `actonce status`")
    version = electorate.version
    missing = lost_voters(electorate)
    if electorate.can_decide or (version is not None and not missing):
        raise RosterRefused("a majority of the voters is in reach, so there is nothing to recover")
    if sorted(lost) != missing:
        raise RosterRefused(f"the unreachable voters are now: {', '.join(missing) or 'none'}. Check, and try again")
    before = version.voters if version is not None else ()
    voters = {electorate.me}
    for name, _ in before:
        peer = membership.peers.get(name)
        if peer is not None and peer.metadata is not None and electorate.hears((name, peer.metadata.journal)):
            voters.add((name, peer.metadata.journal))
    if now >= membership.act_until():
        raise NotSettled("this replica is not in contact with all live members: try again in a few seconds")
    number = roster.highest(ledger.state.rosters) + VERSIONS_SKIPPED
    for voter in sorted(set(before) - voters):
        departures.record(ledger, voter, cause=Cause.EVICTED, version=number)
    electorate.impose(Version(number=number, voters=tuple(sorted(voters))))
