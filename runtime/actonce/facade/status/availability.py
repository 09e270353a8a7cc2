"""Says what still works while replicas are missing. Read-only.

`actonce status` and the dashboard show the same sentences, which are made here and in `elections.py`.
"""

from __future__ import annotations

from actonce.engine.engine import Engine
from actonce.facade.status import elections, overload
from actonce.facade.status.results import AvailabilityStatus
from actonce.guards.roster import Voter

BRING_BACK = "Start them if they are down, or else restore the network."


def status(engine: Engine) -> AvailabilityStatus:
    """Whether work has stopped here for lack of a majority, and the health warning about missing replicas."""
    if engine.follow:  # it cannot tell which replicas are live
        return AvailabilityStatus(lacks_majority=False, warning=None)
    # The voters' answers can be late for a moment, as when a replica joins. That is no outage.
    is_lasting = not engine.electorate.can_decide or engine.minority.is_cut_off("majority")
    if is_lasting and elections.needs_votes(engine) and (stopped := elections.majority_warning(engine)):
        return AvailabilityStatus(lacks_majority=True, warning=stopped)
    return AvailabilityStatus(lacks_majority=False, warning=warning(engine))


def warning(engine: Engine) -> str | None:
    """The health warning about missing replicas. `elections.py` has a further one if the majority is lost."""
    if engine.membership.settled is None:
        return None
    return _missing_voters(engine) or _gone_replicas(engine)


def _missing_voters(engine: Engine) -> str | None:
    """Warn of voters that are missing while the others are a majority."""
    electorate = engine.electorate
    version = electorate.version
    if version is None or engine.follow or not electorate.has_majority:
        return None
    missing = sorted(voter[0] for voter in version.voters if _is_missing(engine, voter))
    if not missing or not elections.needs_votes(engine):
        return None
    heard = sorted(voter[0] for voter in version.voters if electorate.hears(voter))
    if len(heard) < version.majority:  # a death is proven a moment before the last answer is too old to count
        return None
    consequence = "Work goes on, because the others are a majority."
    if len(heard) <= version.majority:
        consequence += f" It stops if one more fails, so keep these running: {', '.join(heard)}."
    action = overload.advice(engine, missing, elections.RESTORE)
    return (
        f"{_unreachable(missing, len(version.voters), 'voters')}. {consequence} {action} If {missing[0]} "
        f"is lost for good, replace it, and run `actonce retire {missing[0]}`."
    )


def _is_missing(engine: Engine, voter: Voter) -> bool:
    """Whether a voter is out of the mesh. One that is only silent, or has lost its journal, has another warning."""
    name, _ = voter
    if engine.electorate.hears(voter) or any(member.name == name for member in engine.membership.in_play()):
        return False
    peer = engine.electorate.peer(voter)
    if peer is None or not peer.leaving:
        return True
    return engine.world.now() - peer.beat_at >= engine.settings.voter_dead_after_s  # a deploy brings it back sooner


def _gone_replicas(engine: Engine) -> str | None:
    """Warn of replicas that were once live together with the others, and are gone, as in a partition.

    Replicas that left on purpose, are briefly silent, or were replaced under any name do not count as gone. Where
    voters decide, the roster says who is missed, unless half of the mesh is gone.
    """
    membership = engine.membership
    present = {member.name for member in membership.view.members | membership.view.lingering}
    absent = [peer for name, peer in membership.peers.items() if name not in present and not peer.leaving]
    # Only as many count as are missing from the largest view so far. The ones that went earlier have been replaced.
    missing = max(0, engine.views.most - len(present))
    latest_first = sorted(absent, key=lambda peer: -peer.gone_at)
    gone = sorted(peer.member.name for peer in latest_first[:missing])
    if not gone:
        return None
    known = len(present) + len(gone)
    needs_votes = elections.needs_votes(engine)
    if needs_votes and 2 * len(membership.view.members) > known:
        return None
    goes_on = " Work goes on here." if not needs_votes or engine.electorate.has_majority else ""
    return (
        f"{_unreachable(gone, known, 'replicas')}. If they are still up, unguarded tasks may run twice.{goes_on} "
        f"{overload.advice(engine, gone, BRING_BACK)}"
    )


def _unreachable(names: list[str], total: int, noun: str) -> str:
    return f"{len(names)} of {total} {noun} {'is' if len(names) == 1 else 'are'} unreachable: {', '.join(names)}"
