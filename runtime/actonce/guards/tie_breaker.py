"""Lets either of two voters go on without the other. A register in a lock service decides which.

Suppose that a and b are the voters, and that a stops hearing b. Each commit needed both, so a has all of them, and
could go on with a roster of itself alone. But b may think the same. So they agree on the next roster without meeting:

1. *Arm.* One voter creates a register under a fresh random key. Once the service has confirmed that, it names the key
   in the log. This happens once for each roster version, and nobody else ever creates that register. So if it is
   missing, because it was lost or because the replicas use different services, nobody wins.
2. *Bid.* A voter that misses the other offers and accepts the next version in the top ballot: what it has accepted
   before, or else itself alone. An ordinary decision needs both voters, so none can differ from this bid. If the other
   voter returns, it accepts the bid like any offer, and the service is not needed.
3. *Break.* With the bid on its disk, it changes the register from `OPEN` to the bid's voters. It takes them up if the
   register holds them while they are still the last that it has accepted.

None of these rules depends on time. As after any change of the roster, `voting` then waits out the other's leases.
`tests/simulation/pairs/model.py` checks the rules exhaustively, and `pairing.py` decides when a mesh has two voters.

Not promised: anything if the service goes back to an earlier state, as by a restore, and the loser reaches it before it
has heard of the winner, and before the winner has closed the register again.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Callable
from enum import Enum, auto
from functools import partial

from actonce.core.lock_service import LockConflict, LockError, Register
from actonce.core.world import Locks, World
from actonce.guards import departures, roster
from actonce.guards.departures import Cause
from actonce.guards.electorate import Electorate
from actonce.guards.roster import BALLOT_MAX, Step, Version, Voter
from actonce.mesh.condition import FAILED
from actonce.mesh.membership import Membership
from actonce.storage.ledger import Ledger
from actonce_crdt import Roster

TIE_BREAKER_VERSION = 8
"""The mesh version from which a tie-breaker is used."""
OPEN = b"open"
"""The value of a register whose tie nobody has broken."""
PROBE_KEY = "tie.probe"
"""A replica that has no register to check tries to create this one, to learn whether it could arm one."""
TOKEN_BITS = 48

CHECK_S = 10.0
"""How often a replica asks the service, so that an outage or a loss is noticed before it matters."""
RECHECK_S = 2.0
"""How often it asks a service that has failed."""
RETRY_S = 0.25
"""How often it asks while the mesh waits for the answer."""
REWRITE_S = 300.0
"""How often an open register is written again. That keeps it from expiring, and shows that writes still work."""


class Found(Enum):
    """What a voter of a pair has last seen in the register."""

    NOTHING_YET = auto()
    OPEN = auto()
    MISSING = auto()
    CLOSED = auto()


class TieBreaker:
    """One replica's use of the lock service. It has one request under way at most."""

    def __init__(
        self,
        *,
        world: World,
        locks: Locks,
        ledger: Ledger,
        membership: Membership,
        electorate: Electorate,
        tell_operator: Callable[[str], None],
    ) -> None:
        self._world = world
        self._locks = locks
        self._ledger = ledger
        self._membership = membership
        self._electorate = electorate
        self._tell_operator = tell_operator
        self.where = locks.where
        self.answers = False
        """Whether the last check of the service has succeeded."""
        self.problem = ""
        """Why it has failed, or ""."""
        self._found: tuple[Version | None, Found] = (None, Found.NOTHING_YET)
        self._is_asking = False
        self._asked_about: tuple[Version, str | None, bool] | None = None
        """The version, the key and the wish to arm or to break with which the last check began."""
        self._asked_at = -math.inf
        self._rewrite_at = -math.inf
        self._closed_key: str | None = None
        """The key of an earlier version's register that needs no closing any more."""
        self._missed_s = 0.0
        """For how long we have missed the other voter. It counts our own ticks, so a freeze of ours adds nothing."""

    # Questions

    @property
    def found(self) -> Found:
        """What we have last seen in the present roster's register."""
        version, found = self._found
        return found if version == self._electorate.version else Found.NOTHING_YET

    def armer(self, version: Version) -> Voter:
        """The voter that arms this version: one that has voted before, since a newcomer may be about to die again."""
        before = self._electorate.before(version)
        veterans = [voter for voter in version.voters if before is not None and voter in before.voters]
        return min(veterans or version.voters)

    def key_of(self, version: Version) -> str | None:
        """The key of this version's register, once it is armed.

        The log names it by a promise for that same version. The version is decided, so the promise binds nobody. Its
        ballot lies above all real ones by the key's random token.
        """
        for step in roster.steps(self._ledger.state.rosters, version.number, "promise"):
            if step.ballot[0] >= BALLOT_MAX and step.voters == version.voters and step.voter == self.armer(version):
                return _key(step.voter, token=step.ballot[0] - BALLOT_MAX)
        return None

    # Progress

    def tick(self) -> None:
        """Watch the other voter, and begin the check that is due."""
        electorate = self._electorate
        version = electorate.version
        if version is None or self._ledger.mesh_version < TIE_BREAKER_VERSION:
            return
        is_in_pair = len(version.voters) == 2 and electorate.is_active
        is_missing_other = is_in_pair and self._misses_other()
        self._missed_s = self._missed_s + self._membership.settings.tick_s if is_missing_other else 0.0
        if self._is_asking:
            return

        key = self.key_of(version) if is_in_pair else None
        must_arm = is_in_pair and key is None and self.armer(version) == electorate.me
        must_break = key is not None and self._must_break(version)
        subject = (version, key, must_arm or must_break)
        now = self._world.now()
        if subject == self._asked_about and now - self._asked_at < self._interval_s(must_break=must_break):
            return
        self._asked_about = subject
        self._asked_at = now
        self._is_asking = True
        if must_arm:
            self._arm(version)
        elif key is not None:
            self._locks.get(key, partial(self._on_read, version, key))
        else:
            self._tidy_up(version)

    def _interval_s(self, *, must_break: bool) -> float:
        """How long after the last check the same one is repeated."""
        may_still_win = self.found in (Found.NOTHING_YET, Found.OPEN)
        if must_break and may_still_win:
            return RETRY_S
        return RECHECK_S if self.problem else CHECK_S

    def _misses_other(self) -> bool:
        """Whether the other voter does not answer, or is no member."""
        electorate = self._electorate
        return not electorate.has_majority or not electorate.is_majority(self._membership.view.members)

    def _must_break(self, version: Version) -> bool:
        """Whether to ask the register for the next roster now."""
        accepted = self._accepted(version)
        if accepted is not None and self._electorate.me not in accepted.voters:
            return False  # we have agreed to hand over, so the other voter may be acting
        if accepted is not None and accepted.ballot[0] >= BALLOT_MAX:
            return True  # a bid cannot be taken back
        # A voter is out of reach a contact window after its last answer. The grace is the rest of a lease.
        membership = self._membership
        if self._missed_s < membership.settings.grace_s:
            return False
        # A replica that could not work alone must leave the win to the other.
        is_unfit = membership.isolated or membership.leaving or membership.condition & FAILED
        return membership.settled is not None and not is_unfit

    def _accepted(self, version: Version) -> Roster | None:
        """What we have last accepted for the version after this one."""
        return roster.own(self._ledger.state.rosters, version.number + 1, "accept", self._electorate.me)

    def _end_check(self, answer: object) -> None:
        """A check has ended with this answer. A conflict shows that the service works."""
        has_failed = isinstance(answer, LockError) and not isinstance(answer, LockConflict)
        self._is_asking = False
        self.answers = not has_failed
        self.problem = (str(answer) or type(answer).__name__) if has_failed else ""

    # Arming

    def _arm(self, version: Version) -> None:
        token = self._world.rng.getrandbits(TOKEN_BITS)
        self._locks.put(_key(self._electorate.me, token=token), OPEN, 0, partial(self._on_created, version, token))

    def _on_created(self, version: Version, token: int, answer: int | LockError) -> None:
        """Name the register in the log. After an error its key is never used, so a late write does no harm."""
        self._end_check(answer)
        if not isinstance(answer, LockError) and version == self._electorate.version:
            ballot = (BALLOT_MAX + token, self._electorate.me[0])
            self._electorate.write(Step(version.number, "promise", ballot, version.voters))

    # Checking and breaking

    def _on_read(self, version: Version, key: str, answer: Register | LockError | None) -> None:
        if isinstance(answer, LockError) or version != self._electorate.version:
            self._end_check(answer)
            return
        if answer is None:
            self._found = (version, Found.MISSING)
            self._end_check(answer)
            return
        if answer.value != OPEN:  # this may be a write of ours whose answer was lost
            self._on_closed(version, answer.value, answer.revision)
            return
        self._found = (version, Found.OPEN)
        if self._must_break(version):
            value = _value(self._bid(version))
            on_written = partial(self._on_closed, version, value)
            self._ledger.when_durable(partial(self._locks.put, key, value, answer.revision, on_written))
        elif self._world.now() >= self._rewrite_at or self.problem:
            self._locks.put(key, OPEN, answer.revision, self._on_rewritten)
        else:
            self._end_check(answer)

    def _on_rewritten(self, answer: int | LockError) -> None:
        self._rewrite_at = self._world.now() + REWRITE_S
        self._end_check(answer)

    def _bid(self, version: Version) -> tuple[Voter, ...]:
        """Offer and accept the next version in the top ballot, unless we have. Return its voters."""
        me = self._electorate.me
        accepted = self._accepted(version)
        voters = accepted.voters if accepted is not None else (me,)
        if accepted is None:
            (other,) = set(version.voters) - {me}
            departures.record(self._ledger, other, cause=Cause.EVICTED, version=version.number + 1)
        if accepted is None or accepted.ballot[0] < BALLOT_MAX:
            for act in ("offer", "accept"):
                self._electorate.write(Step(version.number + 1, act, (BALLOT_MAX, me[0]), voters))
        return voters

    def _on_closed(self, version: Version, value: bytes, answer: int | LockError) -> None:
        """Unless the answer is an error, the register holds this value for good. Take it up if it is our bid."""
        self._end_check(answer)
        if isinstance(answer, LockError) or version != self._electorate.version:
            return
        self._found = (version, Found.CLOSED)
        accepted = self._accepted(version)
        if accepted is not None and value == _value(accepted.voters) and self._electorate.me in accepted.voters:
            self._tell_operator("the tie-breaker lets this replica go on without the other voter")
            self._electorate.impose(Version(version.number + 1, accepted.voters))

    # Outside a pair

    def _tidy_up(self, version: Version) -> None:
        """Close the previous version's register, or else probe the service.

        After a restore from a backup, that keeps a forgotten replica of the lost mesh from going on alone.
        """
        before = self._electorate.before(version)
        key = self.key_of(before) if before is not None else None
        if key is None or key == self._closed_key:
            self._locks.put(PROBE_KEY, OPEN, 0, self._end_check)
        else:
            self._locks.get(key, partial(self._close, version, key))

    def _close(self, version: Version, key: str, answer: Register | LockError | None) -> None:
        if isinstance(answer, Register) and answer.value == OPEN:
            self._locks.put(key, _value(version.voters), answer.revision, self._end_check)
            return
        if not isinstance(answer, LockError):
            self._closed_key = key
        self._end_check(answer)


def _key(armer: Voter, *, token: int) -> str:
    """The key is unique among all meshes, agents and cells that share a service, since a voter has a journal's id."""
    digest = hashlib.sha256(departures.key_of(armer).encode()).hexdigest()
    return f"tie.{digest[:16]}.{token:x}"


def _value(voters: tuple[Voter, ...]) -> bytes:
    return " ".join(map(departures.key_of, voters)).encode()
