"""Deliberate faults of the roster autopilot, of retirement, and of the permits that both return."""

from actonce.features.quotas.escrow import Account
from actonce.features.quotas.leases import PARKED, Leases
from actonce.features.quotas.overdrafts import Overdrafts
from actonce.guards import autopilot
from actonce.guards.autopilot import Autopilot
from actonce.guards.electorate import Electorate
from actonce.guards.roster import Version


def ready_before_voting(patch):
    """A newcomer reports that it is ready at once, so the rollout outruns the roster."""
    patch.setattr(Autopilot, "is_joining", False)


def nobody_removed(patch):
    """Voters that are gone stay in the roster."""
    patch.setattr(Autopilot, "_removals", lambda self, version, candidates: [])


def exits_at_once(patch):
    """A leaving voter does not wait for its removal."""
    patch.setattr(Autopilot, "may_exit", lambda self: True)


def shrinks_below_three(patch):
    patch.setattr(autopilot, "VOTERS_MIN", 1)


def removes_without_a_majority(patch):
    """Each side of a partition drops the voters that it does not hear."""
    tick = Autopilot.tick

    def alone(self):
        tick(self)
        electorate: Electorate = self._electorate
        version = electorate.version
        if version is not None and electorate.votes and not electorate.can_decide:
            electorate.impose(Version(version.number + 1, tuple(filter(electorate.hears, version.voters))))

    patch.setattr(Autopilot, "tick", alone)


def announced_stays(patch):
    """Permits that a dead replica was about to transfer are never reclaimed."""
    rows = Leases._reclaimable
    patch.setattr(Leases, "_reclaimable", lambda *args: (row for row in rows(*args) if PARKED not in row[2]))


def overdraft_ignored(patch):
    """A transfer that turns up after its giver was retired is simply used."""
    patch.setattr(Overdrafts, "scan", lambda self, resource_state: None)


def retired_keeps_its_permits(patch):
    patch.setattr(Account, "forfeit", lambda self, now: False)
