"""Holds the reply to a request until the entries of that request would outlive this replica.

Suppose that a client submits a task to replica a, gets the reply, and then the machine of a burns down. Another replica
must have the task. So a submission, a signal and an operator's command each write their entries, and then wait here.

Entries are *safe to acknowledge* once they are on our disk and one live peer has read them, if there is a live peer.
The submission of a guarded task then also waits for a majority, because only that side of a partition may run it.

Invariant: no reply leaves before its entries are safe to acknowledge, or while this replica is catching up.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable
from itertools import count

from actonce.core.events import Event
from actonce.mesh.membership import Membership
from actonce.storage.ledger import Ledger
from actonce.tasks.replication.minority import Minority
from actonce.tasks.replication.progress import Progress

CROWD = 100
"""With more waiters than this, a new one does not trigger a scan; the engine's next pump does it."""


class Acknowledgements:
    """The replies of one replica that wait for its disk and its peers."""

    def __init__(self, *, ledger: Ledger, membership: Membership, progress: Progress, minority: Minority) -> None:
        self._ledger = ledger
        self._membership = membership
        self._progress = progress
        self._minority = minority
        self._pending: list[tuple[int, int, Callable[[], None]]] = []
        """A heap of the replies that wait in `when_kept`, each behind the clock that it waits for and a number."""
        self._numbers = count()
        """Breaks the ties in that heap, so that replies keep their order and are never compared."""
        self.unconfirmed: list[Callable[[], bool]] = []
        """The waits of `when_on_majority`. Each replies if it can, and returns whether it has."""
        self.needs_reader: Event[[int]] = Event()
        """Emitted with a clock when a reply begins to wait until a peer has read our entries below it."""

    def when_kept(self, clock: int, reply: Callable[[], None]) -> None:
        """Reply once our entries below this clock are on disk, and read by one live peer where there is one."""
        heapq.heappush(self._pending, (clock, next(self._numbers), reply))
        self.needs_reader.emit(clock)
        # If the entries are not on disk yet, the engine pumps when they get there.
        if len(self._pending) <= CROWD and clock <= self._ledger.durable_clock:
            self.pump()

    def when_on_majority(
        self, client: int, clock: int, *, reply: Callable[[], None], refuse: Callable[[], None] | None
    ) -> None:
        """Reply once a majority of the voters has read the entries of this client below `clock`.

        Args:
            refuse: called instead if we turn out to be cut off. Without it, the reply keeps waiting then.
        """

        def answer() -> bool:
            if self._progress.has_majority_read(client, clock):
                reply()
            elif refuse is not None and self._minority.is_cut_off("majority"):
                refuse()
            else:
                return False
            return True

        if not answer():
            self.unconfirmed.append(answer)

    def pump(self) -> None:
        """End the waits of `when_kept` that are over. None ends while this replica is still catching up."""
        if self._pending and self._membership.settled is not None:
            safe = self._progress.read_by_one()
            ready = []
            while self._pending and self._pending[0][0] <= safe:
                _clock, _number, reply = heapq.heappop(self._pending)
                ready.append(reply)
            for reply in ready:
                reply()

    def confirm(self) -> None:
        """End the waits of `when_on_majority` whose entries a majority has read by now, or will not read."""
        waiting = self.unconfirmed
        self.unconfirmed = []  # collects the waits that the replies below may begin
        self.unconfirmed += [answer for answer in waiting if not answer()]

    @property
    def waits(self) -> bool:
        """Whether any reply waits here."""
        return bool(self._pending or self.unconfirmed)

    def pending_count(self) -> int:
        """The number of replies that wait here."""
        return len(self._pending) + len(self.unconfirmed)
