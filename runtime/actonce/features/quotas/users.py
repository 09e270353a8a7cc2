"""`limit_per_user`: counts each user's requests of the day, on the engine.

Each replica keeps its own count of a user in one hidden place in memory, which expires at midnight. It is written
before the call and outside the user's chats, so neither Stop nor a deletion undoes it. Nothing is done for an idle
user.

Unlike permits, counts are not held in escrow: each side of a partition can allow what the user had left.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from hashlib import blake2b

from actonce.features.memory.service import Memory
from actonce.mesh.membership import Membership
from actonce.model.quotas import QuotaSpec
from actonce.model.writes import Put
from actonce.storage.ledger import Ledger
from actonce.tasks.replication.confirmed import Confirmations
from actonce_crdt import pack_value, place, unpack_value

USES = "\x02quota-uses:"
"""With the digest of a quota and a user, names a map from each holder to its day and its count."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UserServices:
    """The parts of an engine that a `UserCharge` uses."""

    ledger: Ledger
    memory: Memory
    membership: Membership
    confirmations: Confirmations
    holder: str


class UserCharge:
    """What one call adds to its user's count. Its methods run on the engine."""

    def __init__(self, services: UserServices, spec: QuotaSpec, user: str, wall_s: float) -> None:
        self._services = services
        self._limit = spec.limit_per_user
        self._name = USES + blake2b(f"{spec.name}/{user}".encode(), digest_size=16).hexdigest()
        self._day = spec.requests.period(wall_s)
        self._expires_ms = int(spec.requests.period_ends(wall_s) * 1000)
        self._charged = 0
        self._own_count = 0
        """This replica's count up to and including this call."""

    def take(self, requests: int, reply: Callable[[bool], None]) -> None:
        """Count the call if it fits, and reply whether it may be made.

        If equal calls at the other replicas could pass the limit, it first waits to hear of them. Calls that compete
        for the last requests may then all be refused.
        """
        counts = self._counts()
        total = sum(counts.values()) + requests
        self._own_count = counts.get(self._services.holder, 0) + requests
        if total > self._limit:
            reply(False)
            return
        self.correct(requests)
        if total * len(self._services.membership.in_play()) <= self._limit:
            reply(True)
        else:
            self._services.confirmations.when_read(lambda: reply(self._still_fits()))

    def correct(self, requests: int) -> None:
        """Let the call count as this many requests."""
        services = self._services
        if requests == self._charged or services.ledger.read_only:
            return
        state = services.memory.store.place_state(place("m", self._name, services.holder), partial=True)
        day, count = next((unpack_value(write.value) for write in state.values(0)), (0, 0))
        if day != self._day:
            if self._charged:  # the call has outlasted its day
                return
            count = 0
        value = pack_value([self._day, count + requests - self._charged])
        services.memory.write([Put("m", self._name, services.holder, value, state.context(), self._expires_ms)], "")
        self._charged = requests

    def _still_fits(self) -> bool:
        counts = self._counts() | {self._services.holder: self._own_count}
        return sum(counts.values()) <= self._limit

    def _counts(self) -> dict[str, int]:
        """Return the user's count of this day at each holder."""
        counts = {}
        for holder, state in self._services.memory.store.written_fields(self._name, ""):
            for write in state.values(0):
                day, count = unpack_value(write.value)
                if day == self._day:
                    counts[holder] = count
        return counts
