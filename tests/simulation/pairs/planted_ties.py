"""Each function takes one rule out of the tie-breaker. `model.py` has further bugs, which no run can be aimed at."""

import math

from actonce.core.lock_service import Register
from actonce.guards import roster, tie_breaker
from actonce.guards.guard import Guards
from actonce.guards.pairing import Pairing
from actonce.guards.roster import BALLOT_MAX, Step, Version
from actonce.guards.tie_breaker import OPEN, Found, TieBreaker
from actonce.guards.voting import Voting


def missing_register_can_be_won(patch):
    on_read = TieBreaker._on_read

    def take_as_open(self, version, key, answer):
        on_read(self, version, key, Register(OPEN, 0) if answer is None else answer)

    patch.setattr(TieBreaker, "_on_read", take_as_open)


def version_is_armed_again(patch):
    """The armer replaces a missing register, without a new roster."""
    tick = TieBreaker.tick

    def arm_again(self):
        version = self._electorate.version
        if self.found is Found.MISSING and not self._is_asking and self.armer(version) == self._electorate.me:
            self._is_asking = True
            self._found = (None, Found.NOTHING_YET)
            self._arm(version)
        tick(self)

    patch.setattr(TieBreaker, "tick", arm_again)


def no_bid_before_the_write(patch):
    """A replica stays an ordinary voter while its write is under way, and takes the win up whenever it hears of it."""

    def on_closed(self, version, value, answer):
        self._end_check(answer)
        me = self._electorate.me
        if isinstance(answer, int) and version == self._electorate.version and value == tie_breaker._value((me,)):
            self._electorate.impose(Version(version.number + 1, (me,)))

    patch.setattr(TieBreaker, "_bid", lambda self, version: (self._electorate.me,))
    patch.setattr(TieBreaker, "_on_closed", on_closed)


def bids_for_itself_whatever_it_accepted(patch):
    accepted = TieBreaker._accepted

    def only_bids(self, version):
        step = accepted(self, version)
        return step if step is not None and step.ballot[0] >= BALLOT_MAX else None

    patch.setattr(TieBreaker, "_accepted", only_bids)


def only_the_store_ends_a_bid(patch):
    as_acceptor = roster.as_acceptor

    def without_bids(rosters, version, me):
        step = as_acceptor(rosters, version, me)
        return None if isinstance(step, Step) and step.ballot[0] >= BALLOT_MAX else step

    patch.setattr(roster, "as_acceptor", without_bids)


def the_write_is_not_conditional(patch):
    """Whoever has read an open register takes any answer to its write for a win."""
    on_closed = TieBreaker._on_closed

    def ignore_conflict(self, version, value, answer):
        on_closed(self, version, value, answer if isinstance(answer, int) else 1)

    patch.setattr(TieBreaker, "_on_closed", ignore_conflict)


def losers_lease_is_not_awaited(patch):
    patch.setattr(Voting, "_lease_ends", lambda self, other: -math.inf)


def vote_does_not_wait_for_blobs(patch):
    patch.setattr(Pairing, "_holds_all_blobs", lambda self: True)


def fenced_kinds_do_not_wait(patch):
    patch.setattr(Guards, "awaits_upgrade", lambda self, kind: False)
