"""Lets a model ask the product's own `Electorate`, `Voting` and `Majority` what they would do in one of its states.

A `Replica` is built for one question and then dropped. Its ledger, membership and clock are plain records that hold
what the model says, and the ledger only collects what is written. So the rules are never copied into a model.
"""

from functools import cached_property
from types import SimpleNamespace

from tests.simulation.guards.models.logs import SUBMITTED, TASK

from actonce.core.ownership import View
from actonce.core.settings import Settings
from actonce.core.world import nothing
from actonce.guards.electorate import Electorate
from actonce.guards.majority import Majority
from actonce.guards.roster import Step, Version
from actonce.guards.voting import Voting
from actonce.mesh.catch_up import Settled
from actonce.mesh.peers import Peer

JOURNAL = "first journal"
NEW_JOURNAL = "new journal"
DEFAULT_SETTINGS = Settings()


def version_of(number, names):
    """Return the roster version whose voters have these one-letter names, and their first journals."""
    return Version(number, tuple((name, JOURNAL) for name in names))


def activation(version):
    return Step(version.number, "active", (1, "founder"), version.voters)


def peer_of(member, *, contact_window_s=0.0, **fields):
    """Return the product's record of another replica that still has its first journal."""
    metadata = SimpleNamespace(journal=JOURNAL, contact_window_s=contact_window_s, unguarded=frozenset())
    return Peer(member, metadata=metadata, **fields)


class Ledger:
    """Has one task and the rosters. Everything in it is on disk, except what is written to it."""

    def __init__(self, *, task, rosters):
        self.tasks = SimpleNamespace(resident={TASK: task})
        self.state = SimpleNamespace(rosters=rosters)
        self.durable_clock = 0
        self.clock_after_write = 1
        self.written = []

    def task(self, key):
        return self.tasks.resident[key]

    def stamp(self):
        return 0

    def write(self, entry):
        self.written.append(entry)


class Replica:
    """The guard of one process. It has started, and has adopted its roster, at time 0 of its clock."""

    def __init__(self, member, *, rosters, task=SUBMITTED, journal=JOURNAL, peers=(), settings=DEFAULT_SETTINGS):
        self.now = 0.0
        self.world = SimpleNamespace(now=lambda: self.now)
        self.ledger = Ledger(task=task, rosters=rosters)
        self.membership = SimpleNamespace(
            me=member,
            settings=settings,
            settled=Settled.NEW,
            version=0,
            view=View(0, frozenset()),
            peers={peer.member.name: peer for peer in peers},
            proved=set(),
        )
        self.electorate = Electorate(
            self.world, self.ledger, self.membership, journal, (), needed=True, tell_operator=nothing
        )
        self.electorate.changed()
        self.voting = Voting(self.world, self.ledger, self.membership, self.electorate, is_guarded=lambda kind: True)

    @cached_property
    def majority(self):
        return Majority(
            self.world,
            self.ledger,
            self.membership,
            self.electorate,
            self.voting,
            keepers=None,
            guarded_kinds=frozenset(),
        )

    def vote(self):
        """Let the voter look at the task. Return the grant that it writes, or None."""
        self.voting.changed([TASK])
        return next(iter(self.ledger.written), None)
